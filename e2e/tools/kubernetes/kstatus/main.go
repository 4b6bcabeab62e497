// The program kstatus prints how the library of Flux, Helm and other tools judges Kubernetes resources. It reads a stream of resources as JSON
// from its standard input, and writes a line for each: InProgress, Current, Failed or Terminating.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"
)

func main() {
	resources := json.NewDecoder(os.Stdin)
	for {
		var text json.RawMessage
		if err := resources.Decode(&text); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatalf("reading a resource: %v", err)
		}
		resource := new(unstructured.Unstructured)
		if err := resource.UnmarshalJSON(text); err != nil {
			log.Fatalf("reading a resource: %v", err)
		}
		result, err := status.Compute(resource)
		if err != nil {
			log.Fatalf("judging %s %s: %v", resource.GetKind(), resource.GetName(), err)
		}
		fmt.Println(result.Status)
	}
}

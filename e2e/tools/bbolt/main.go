// Command bbolt-exercise deletes from and writes to every bucket of a database with the real bbolt library.
//
//	bbolt-exercise FILE SEED
//
// It panics if bbolt does, finds an inconsistency, or returns a wrong row. It prints the number of rows that the file
// had, and the size in bytes of a file that bbolt itself writes for them.
package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"

	bolt "go.etcd.io/bbolt"
)

const (
	// etcd's value for appends and for a defragmentation.
	fillPercent = 0.9
	// More rows than fit into a leaf.
	tailRows     = 130
	randomRounds = 4
)

type rows map[string]string

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: bbolt-exercise FILE SEED")
		os.Exit(2)
	}
	random := rand.New(rand.NewPCG(must(strconv.ParseUint(os.Args[2], 10, 64)), 0))
	db := open(os.Args[1])
	buckets, count := read(db), 0
	for _, model := range buckets {
		count += len(model)
	}
	fmt.Println(count, referenceBytes(os.Args[1]+".reference", buckets))
	for _, name := range sortedKeys(buckets) {
		exercise(db, name, buckets[name], random)
	}
	if !maps.EqualFunc(read(db), buckets, maps.Equal) {
		panic("the rows differ from those that were written")
	}
	check(db.Close())
}

// exercise makes the same changes to a bucket and to its model.
func exercise(db *bolt.DB, name string, model rows, random *rand.Rand) {
	// A bulk load leaves its smallest nodes at the end. Shrink them before a write can split them. bbolt merges a
	// leaf only if a deletion leaves a row in it.
	keys := sortedKeys(model)
	for _, key := range slices.Backward(keys[max(0, len(keys)-tailRows):]) {
		update(db, name, func(bucket *bolt.Bucket) {
			check(bucket.Delete([]byte(key)))
			check(bucket.Put([]byte(key), []byte{}))
		})
		update(db, name, func(bucket *bolt.Bucket) { check(bucket.Delete([]byte(key))) })
		delete(model, key)
	}
	for range randomRounds {
		update(db, name, func(bucket *bolt.Bucket) {
			for _, key := range keys {
				switch random.IntN(8) {
				case 0:
					model[key] = string(make([]byte, random.IntN(1<<random.IntN(14))))
					check(bucket.Put([]byte(key), []byte(model[key])))
				case 1, 2, 3:
					delete(model, key)
					check(bucket.Delete([]byte(key)))
				}
			}
		})
	}
}

// read checks the database, and returns its buckets.
func read(db *bolt.DB) map[string]rows {
	buckets := map[string]rows{}
	check(db.View(func(tx *bolt.Tx) error {
		check(<-tx.Check())
		return tx.ForEach(func(name []byte, bucket *bolt.Bucket) error {
			buckets[string(name)] = rows{}
			return bucket.ForEach(func(key, value []byte) error {
				buckets[string(name)][string(key)] = string(value)
				return nil
			})
		})
	}))
	return buckets
}

func referenceBytes(path string, buckets map[string]rows) int64 {
	db := open(path)
	check(os.Remove(path))
	for _, name := range sortedKeys(buckets) {
		update(db, name, func(bucket *bolt.Bucket) {
			bucket.FillPercent = fillPercent
			for _, key := range sortedKeys(buckets[name]) {
				check(bucket.Put([]byte(key), []byte(buckets[name][key])))
			}
		})
	}
	return must(db.Begin(false)).Size()
}

func open(path string) *bolt.DB {
	return must(bolt.Open(path, 0o600, &bolt.Options{NoSync: true, NoGrowSync: true, PageSize: 4096}))
}

func update(db *bolt.DB, name string, change func(*bolt.Bucket)) {
	tx := must(db.Begin(true))
	change(must(tx.CreateBucketIfNotExists([]byte(name))))
	check(tx.Commit())
}

func sortedKeys[V any](values map[string]V) []string {
	return slices.Sorted(maps.Keys(values))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

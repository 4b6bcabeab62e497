//! Builds the Operator Lifecycle Manager (OLM) bundle, for OpenShift and other platforms. The chart and the CRDs define
//! what is installed, and `dev/packaging/olm/` holds the catalogue metadata.

use std::path::Path;

use serde_json::{Value, json};

use super::image::{Image, REGISTRY};
use super::{Release, archive};
use crate::files;
use crate::paths::Paths;
use crate::prerequisite::tools;
use crate::run::{self, Failure};

/// Name of the package in catalogues.
const PACKAGE: &str = "quorate-operator";
/// The registry of the bundle's images, which the user replaces. The name is reserved, so nothing can be pulled from it.
const PLACEHOLDER_REGISTRY: &str = "registry.invalid";
/// Kinds that OLM creates from the ClusterServiceVersion.
const CREATED_BY_OLM: [&str; 6] =
    ["Deployment", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "ServiceAccount"];
/// Labels by which Helm finds its objects.
const HELM_LABELS: [&str; 2] = ["helm.sh/chart", "app.kubernetes.io/managed-by"];
/// UI descriptors for fields in OpenShift's console.
const UI_DESCRIPTORS: [(&str, &str); 3] = [
    ("replicas", "urn:alm:descriptor:com.tectonic.ui:podCount"),
    ("phase", "urn:alm:descriptor:io.kubernetes.phase"),
    ("conditions", "urn:alm:descriptor:io.kubernetes.conditions"),
];

/// Writes the archive of the bundle.
pub(super) fn pack(paths: &Paths, release: &Release, work: &Path) -> Result<(), Failure> {
    let stem = format!("{PACKAGE}-bundle-v{}", release.version);
    let parent = work.join("bundle");
    for (path, text) in bundle_files(paths, release, &render(paths)?)? {
        files::write(&parent.join(&stem).join(path), text)?;
    }
    archive::pack(paths, release, &parent, &stem, &release.dir.join(format!("{stem}.tar.gz")))
}

/// Renders the operator's chart as for OpenShift, without fixed UIDs, so that every platform accepts the objects.
fn render(paths: &Paths) -> Result<Vec<Value>, Failure> {
    tools::build(paths, &["helm"])?;
    let options = ["--kube-version=1.36", "--api-versions=security.openshift.io/v1", "--set=crds.install=false"];
    let mut helm = run::command(paths, paths.tools().join("helm"), &["template", PACKAGE, "charts/quorate-operator"]);
    // OLM creates the aggregated roles itself, for each CRD of the bundle. It installs no admission policies.
    helm.args(options).arg("--set=rbac.aggregate=false,admissionPolicy=false");
    helm.arg(format!("--set=registry.mirror={PLACEHOLDER_REGISTRY}"));
    parse(&run::output(helm)?)
}

/// Returns all files of the bundle, each with its path and its text. `chart` has the objects of the operator's chart.
fn bundle_files(paths: &Paths, release: &Release, chart: &[Value]) -> Result<Vec<(String, String)>, Failure> {
    let mut crds = Vec::new();
    let mut bundle = Vec::new();
    for name in files::names(&paths.checkout.join("crds"))? {
        let text = files::read(&paths.checkout.join("crds").join(&name))?;
        crds.extend(parse(&text)?);
        bundle.push((format!("manifests/{name}"), text));
    }
    for object in chart.iter().filter(|object| !CREATED_BY_OLM.iter().any(|kind| object["kind"] == *kind)) {
        if object["kind"] != "PodDisruptionBudget" {
            return Err(Failure(format!("the chart has a {}, which the bundle can't contain", object["kind"])));
        }
        bundle
            .push((format!("manifests/{PACKAGE}.poddisruptionbudget.yaml"), to_yaml(&strip_install_metadata(object))?));
    }
    let version = service_version(paths, release, chart, &crds)?;
    bundle.push((format!("manifests/{PACKAGE}.clusterserviceversion.yaml"), to_yaml(&version)?));
    let annotations = read_olm_file(paths, "annotations.yaml")?;
    bundle.push(("bundle.Dockerfile".to_owned(), dockerfile(&parse(&annotations)?)));
    bundle.push(("metadata/annotations.yaml".to_owned(), annotations));
    bundle.push(("tests/scorecard/config.yaml".to_owned(), read_olm_file(paths, "scorecard.yaml")?));
    Ok(bundle)
}

/// Builds the ClusterServiceVersion (CSV).
fn service_version(paths: &Paths, release: &Release, chart: &[Value], crds: &[Value]) -> Result<Value, Failure> {
    let mut version = only(&parse(&read_olm_file(paths, "csv.yaml")?)?, "ClusterServiceVersion")?.clone();
    let operator = strip_install_metadata(only(chart, "Deployment")?);
    let pod = &operator["spec"]["template"]["spec"];
    let permissions = |kind: &str| -> Result<Value, Failure> {
        Ok(json!([{"serviceAccountName": pod["serviceAccountName"], "rules": only(chart, kind)?["rules"]}]))
    };
    let mut examples = parse(&files::read(&paths.checkout.join("docs/operator/sample.yaml"))?)?;
    examples.extend(parse(&read_olm_file(paths, "examples.yaml")?)?);
    let created = format!("--date=@{}", release.time);
    let created = run::output(run::command(paths, "date", &["--utc", &created, "+%Y-%m-%dT%H:%M:%SZ"]))?;
    let icon = run::output(run::command(paths, "base64", &["--wrap=0", "tools/console/src/assets/icon.svg"]))?;
    let images = [Image::server(release), Image::operator(release)].map(|image| {
        let name = image.names.first().map(|name| name.replacen(REGISTRY, PLACEHOLDER_REGISTRY, 1));
        json!({"name": image.target, "image": name})
    });

    version["metadata"]["name"] = json!(format!("{PACKAGE}.v{}", release.version));
    let annotations = &mut version["metadata"]["annotations"];
    annotations["alm-examples"] = json!(format!("{:#}", json!(examples)));
    annotations["containerImage"] = pod["containers"][0]["image"].clone();
    annotations["createdAt"] = json!(created.trim());
    // Every release can be upgraded to this one.
    annotations["olm.skipRange"] = json!(format!("<{}", release.version));
    let spec = &mut version["spec"];
    spec["version"] = json!(release.version);
    spec["minKubeVersion"] = json!(min_kube_version(paths)?);
    spec["icon"] = json!([{"base64data": icon.trim(), "mediatype": "image/svg+xml"}]);
    spec["relatedImages"] = json!(images);
    spec["install"] = json!({"strategy": "deployment", "spec": {
        "deployments": [{"name": operator["metadata"]["name"], "label": operator["metadata"]["labels"], "spec": operator["spec"]}],
        "clusterPermissions": permissions("ClusterRole")?,
        "permissions": permissions("Role")?,
    }});
    let notes = spec["customresourcedefinitions"]["owned"].take();
    let owned = crds.iter().map(|crd| describe(crd, &notes));
    spec["customresourcedefinitions"]["owned"] = owned.collect();
    Ok(version)
}

/// Builds a CRD's entry in the ClusterServiceVersion. `notes` has the hand-written entries of `csv.yaml`. They supply
/// the `resources` field, which can't be derived from the CRD.
fn describe(crd: &Value, notes: &Value) -> Value {
    let (kind, version) = (&crd["spec"]["names"]["kind"], &crd["spec"]["versions"][0]);
    let schema = &version["schema"]["openAPIV3Schema"];
    let notes = notes.as_array().into_iter().flatten().find(|notes| notes["kind"] == *kind);
    json!({
        "kind": kind,
        "name": crd["metadata"]["name"],
        "version": version["name"],
        "displayName": display_name(kind.as_str().unwrap_or_default()),
        "description": schema["description"],
        "resources": notes.map(|notes| &notes["resources"]),
        "specDescriptors": fields(&schema["properties"]["spec"]),
        "statusDescriptors": fields(&schema["properties"]["status"]),
    })
}

/// Returns an OLM descriptor for each property of a schema.
fn fields(schema: &Value) -> Vec<Value> {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let described = fields.map(|(name, field)| {
        let about = field["description"].as_str().unwrap_or_default();
        let hints = UI_DESCRIPTORS.iter().filter(|(hinted, _)| hinted == name).map(|(_, hint)| *hint);
        let hints: Vec<&str> = hints.collect();
        json!({"path": name, "displayName": display_name(name), "description": about, "x-descriptors": hints})
    });
    described.collect()
}

/// Returns a name such as `imagePullSecrets` as words.
fn display_name(name: &str) -> String {
    if name == "tls" {
        return "TLS".to_owned();
    }
    let mut display_name = String::new();
    for ch in name.chars() {
        if display_name.is_empty() {
            display_name.extend(ch.to_uppercase());
        } else {
            display_name.extend(ch.is_uppercase().then_some(' '));
            display_name.extend(ch.to_lowercase());
        }
    }
    display_name
}

/// Returns the chart's minimum Kubernetes version.
fn min_kube_version(paths: &Paths) -> Result<String, Failure> {
    let chart = files::read(&paths.checkout.join("charts/quorate-operator/Chart.yaml"))?;
    let least = chart.lines().find_map(|line| line.strip_prefix("kubeVersion: \">=")?.strip_suffix("-0\""));
    least.map(str::to_owned).ok_or_else(|| Failure("Chart.yaml has no kubeVersion such as \">=1.30.0-0\"".into()))
}

/// Returns the bundle image's Dockerfile, with the annotations as labels.
fn dockerfile(annotations: &[Value]) -> String {
    let annotations = annotations.iter().flat_map(|object| object["annotations"].as_object()).flatten();
    let labels = annotations.map(|(name, value)| format!("LABEL {name}={value}\n"));
    let copies = ["manifests", "metadata", "tests"].map(|dir| format!("COPY {dir} /{dir}/\n"));
    ["FROM scratch\n".to_owned()].into_iter().chain(labels).chain(copies).collect()
}

/// Returns an object without its namespace and without the labels of Helm.
fn strip_install_metadata(object: &Value) -> Value {
    fn remove_helm_labels(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|name, _| !HELM_LABELS.contains(&name.as_str()));
                fields.values_mut().for_each(remove_helm_labels);
            }
            Value::Array(items) => items.iter_mut().for_each(remove_helm_labels),
            _ => {}
        }
    }
    let mut object = object.clone();
    remove_helm_labels(&mut object);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("namespace");
    }
    object
}

/// Returns the only object of this kind.
fn only<'a>(objects: &'a [Value], kind: &str) -> Result<&'a Value, Failure> {
    let mut found = objects.iter().filter(|object| object["kind"] == kind);
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(Failure(format!("there must be one {kind}"))),
    }
}

/// Reads a file in `dev/packaging/olm/`.
fn read_olm_file(paths: &Paths, name: &str) -> Result<String, Failure> {
    files::read(&paths.checkout.join("dev/packaging/olm").join(name))
}

/// Parses the documents of a YAML file. Those with nothing but comments are left out.
fn parse(text: &str) -> Result<Vec<Value>, Failure> {
    let has_more = |document: &&str| document.lines().any(|line| !line.is_empty() && !line.starts_with('#'));
    let documents = text.trim_start_matches("---\n").split("\n---\n").filter(has_more);
    let documents: Result<Vec<Value>, _> = documents.map(serde_norway::from_str).collect();
    documents.map_err(|error| Failure(format!("reading YAML: {error}")))
}

fn to_yaml(object: &Value) -> Result<String, Failure> {
    serde_norway::to_string(object).map_err(|error| Failure(format!("writing YAML: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHART: &str = "---
kind: PodDisruptionBudget
metadata: {name: quorate-operator, namespace: somewhere, labels: {helm.sh/chart: c, a: b}}
---
kind: ServiceAccount
---
kind: ClusterRole
rules: [{resources: [pods]}]
---
kind: Role
rules: [{resources: [leases]}]
---
kind: Deployment
metadata: {name: quorate-operator, namespace: somewhere, labels: {app.kubernetes.io/managed-by: Helm, a: b}}
spec:
  template:
    metadata: {labels: {helm.sh/chart: c, a: b}}
    spec: {serviceAccountName: robot, containers: [{name: operator, image: 'r.test/o:v1'}]}
";

    fn bundle() -> Vec<(String, String)> {
        let release = Release::for_test(Path::new("/nonexistent"));
        bundle_files(&Paths::find().unwrap(), &release, &parse(CHART).unwrap()).unwrap()
    }

    fn file(name: &str) -> Value {
        let bundle = bundle();
        let (_, text) = bundle.iter().find(|(path, _)| path.ends_with(name)).unwrap();
        parse(text).unwrap().remove(0)
    }

    #[test]
    fn csv_has_deployment_and_rbac_of_chart() {
        let version = file("clusterserviceversion.yaml");
        assert_eq!(version["metadata"]["name"], "quorate-operator.v0.0.0");
        assert_eq!(version["metadata"]["annotations"]["containerImage"], "r.test/o:v1");
        assert_eq!(version["metadata"]["annotations"]["createdAt"], "2023-11-14T22:13:20Z");
        let install = &version["spec"]["install"]["spec"];
        let deployment = &install["deployments"][0];
        assert_eq!((&deployment["name"], &deployment["label"]), (&json!("quorate-operator"), &json!({"a": "b"})));
        assert_eq!(deployment["spec"]["template"]["metadata"]["labels"], json!({"a": "b"}));
        let permissions =
            |resource: &str| json!([{"serviceAccountName": "robot", "rules": [{"resources": [resource]}]}]);
        assert_eq!(
            (&install["clusterPermissions"], &install["permissions"]),
            (&permissions("pods"), &permissions("leases"))
        );
        assert_eq!(
            file("poddisruptionbudget.yaml")["metadata"],
            json!({"name": "quorate-operator", "labels": {"a": "b"}})
        );
    }

    /// Mirrors the checks of operator-sdk's scorecard.
    #[test]
    fn every_crd_has_description_and_example() {
        let version = file("clusterserviceversion.yaml");
        let examples = version["metadata"]["annotations"]["alm-examples"].as_str().unwrap();
        let examples: Vec<Value> = serde_json::from_str(examples).unwrap();
        let owned = version["spec"]["customresourcedefinitions"]["owned"].as_array().unwrap();
        assert_eq!(owned.len(), 6);
        for resource in owned {
            let list = |field: &str| resource[field].as_array().unwrap();
            assert!(!list("resources").is_empty() && !list("specDescriptors").is_empty(), "{resource:#}");
            assert!(resource["description"].as_str().is_some_and(|about| !about.is_empty()), "{resource:#}");
            let mut examples = examples.iter().filter(|example| example["kind"] == resource["kind"]);
            let Some(example) = examples.next() else {
                assert_eq!(resource["kind"], "EtcdMember", "only the operator creates them");
                continue;
            };
            for field in example["spec"].as_object().unwrap().keys() {
                let is_described = list("specDescriptors").iter().any(|described| described["path"] == *field);
                assert!(is_described, "{} has no field {field}", resource["kind"]);
            }
        }
    }

    #[test]
    fn unsupported_chart_object_is_error() {
        let chart = parse(&format!("{CHART}---\nkind: NetworkPolicy\n")).unwrap();
        let release = Release::for_test(Path::new("/nonexistent"));
        let Failure(why) = bundle_files(&Paths::find().unwrap(), &release, &chart).unwrap_err();
        assert!(why.contains("NetworkPolicy"), "{why}");
    }

    #[test]
    fn bundle_dockerfile_has_annotations_as_labels() {
        let bundle = bundle();
        let (_, recipe) = bundle.iter().find(|(path, _)| path == "bundle.Dockerfile").unwrap();
        assert!(
            recipe.contains("LABEL operators.operatorframework.io.bundle.package.v1=\"quorate-operator\"\n"),
            "{recipe}"
        );
        assert!(recipe.ends_with("COPY tests /tests/\n"), "{recipe}");
    }

    #[test]
    fn camel_case_becomes_display_name() {
        for (name, expected) in
            [("imagePullSecrets", "Image pull secrets"), ("EtcdCluster", "Etcd cluster"), ("tls", "TLS")]
        {
            assert_eq!(display_name(name), expected);
        }
    }
}

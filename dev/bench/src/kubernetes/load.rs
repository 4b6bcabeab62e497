//! Clients of an API server that write, list and watch like the nodes and controllers of a cluster.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt};
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::kubernetes::ApiServer;
use quorate_e2e::wait::{self, Check};
use tokio::task::JoinSet;

use super::objects::{self, EVENTS, LEASES, NODES, PODS, PODS_PER_NODE, PODS_PER_SLICE, SLICES};
use crate::driver::open_loop::{CallStats, at_fixed_rate};

/// Time limit for the API server to create its namespaces.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENT_CREATES: usize = 64;
/// Interval between renewals of a node's Lease, as with Kubernetes' defaults.
const RENEWAL_SECONDS: usize = 10;
/// Ratio of Lease renewals to other writes.
const RENEWALS: usize = 10;
/// Number of API writes needed to replace a pod.
const WRITES_PER_REPLACEMENT: usize = 5;
/// Interval between lists by a controller, and the number of pods in each.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
const PAGE: usize = 500;
/// If more writes fail, the machine is too small for the load, and the figures would mean nothing.
const MAX_FAILED_SHARE: f64 = 0.05;

/// Kinds of objects created before the steady load.
#[derive(Clone, Copy)]
enum Kind {
    Node,
    Lease,
    Pod,
    Slice,
}

/// The results of the steady load.
pub struct Steady {
    /// Includes the writes that failed, with the time until their failure.
    pub writes: CallStats,
    pub failed_writes: usize,
    pub list_millis: Vec<f64>,
}

pub struct Load<'a> {
    api: &'a ApiServer,
    nodes: usize,
    /// The `resourceVersion` of each node's Lease, which updates must carry. Empty until the Lease exists.
    leases: RefCell<Vec<String>>,
}

impl<'a> Load<'a> {
    pub fn new(api: &'a ApiServer, nodes: usize) -> Load<'a> {
        Load { api, nodes, leases: RefCell::new(vec![String::new(); nodes]) }
    }

    /// Creates all objects, many at a time.
    pub async fn create(&self) -> Result<CallStats, Error> {
        wait::until("the namespace of the Leases", NAMESPACE_TIMEOUT, async || {
            let (code, response) = self.api.call(Method::GET, "/api/v1/namespaces/kube-node-lease", None).await?;
            Ok(if code == 200 { Check::Ready(()) } else { Check::Pending(response.to_string()) })
        })
        .await?;
        let started = Instant::now();
        let slices = self.pods() / PODS_PER_SLICE;
        let kinds =
            [(Kind::Node, self.nodes), (Kind::Lease, self.nodes), (Kind::Pod, self.pods()), (Kind::Slice, slices)];
        let calls = kinds.into_iter().flat_map(|(kind, all)| (0..all).map(move |number| self.create_one(kind, number)));
        let calls = futures::stream::iter(calls).buffer_unordered(CONCURRENT_CREATES);
        let millis = calls.try_collect().await?;
        Ok(CallStats { millis, seconds: started.elapsed().as_secs_f64(), failure: None })
    }

    fn pods(&self) -> usize {
        self.nodes * PODS_PER_NODE
    }

    /// Creates an object and returns the milliseconds that it took.
    async fn create_one(&self, kind: Kind, number: usize) -> Result<f64, Error> {
        let started = Instant::now();
        let (path, object) = match kind {
            Kind::Node => (NODES, objects::node(number)),
            Kind::Lease => {
                self.renew(number, 0).await?;
                return Ok(1000.0 * started.elapsed().as_secs_f64());
            }
            Kind::Pod => (PODS, objects::pod(number, number / PODS_PER_NODE)),
            Kind::Slice => (SLICES, objects::slice(number, None)),
        };
        self.api.expect(Method::POST, path, Some(&object)).await?;
        Ok(1000.0 * started.elapsed().as_secs_f64())
    }

    /// Writes like a running cluster while controllers list and watch.
    pub async fn run(&self, time: Duration) -> Result<Steady, Error> {
        let _watches = self.watch().await?;
        let rate = self.nodes / RENEWAL_SECONDS * (RENEWALS + 1) / RENEWALS;
        let (failed_writes, first_failure) = (Cell::new(0), RefCell::new(None));
        let write = async |number| {
            if let Err(error) = self.write(number).await {
                failed_writes.update(|count| count + 1);
                first_failure.borrow_mut().get_or_insert(error);
            }
            Ok(())
        };
        let (lists, writes) = at_fixed_rate(rate as u32, self.list(time), write).await;
        let (writes, failed_writes) = (writes.complete()?, failed_writes.get());
        if let Some(error) = first_failure.take() {
            eprintln!("{failed_writes} of {} writes failed, the first with: {error}", writes.millis.len());
            if failed_writes as f64 > MAX_FAILED_SHARE * writes.millis.len() as f64 {
                return Err(error);
            }
        }
        Ok(Steady { writes, failed_writes, list_millis: lists? })
    }

    async fn write(&self, number: usize) -> Result<(), Error> {
        let (round, offset) = (number / (RENEWALS + 1), number % (RENEWALS + 1));
        if offset < RENEWALS {
            let renewal = round * RENEWALS + offset;
            self.renew(renewal % self.nodes, renewal + 1).await
        } else {
            self.replace(round / WRITES_PER_REPLACEMENT, round % WRITES_PER_REPLACEMENT).await
        }
    }

    /// Renews a node's Lease, or creates it.
    async fn renew(&self, node: usize, renewal: usize) -> Result<(), Error> {
        let version = self.leases.borrow()[node].clone();
        let lease = objects::lease(node, &version, renewal);
        let (method, path) = if version.is_empty() {
            (Method::POST, LEASES.to_owned())
        } else {
            (Method::PUT, format!("{LEASES}/{}", objects::node_name(node)))
        };
        let (stored, result) = match self.api.expect(method, &path, Some(&lease)).await {
            Ok(stored) => (stored, Ok(())),
            // The update may have been stored. So read the Lease again, as kubelet does.
            Err(error) if !version.is_empty() => (self.api.expect(Method::GET, &path, None).await?, Err(error)),
            Err(error) => return Err(error),
        };
        self.leases.borrow_mut()[node] = stored["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
        result
    }

    /// Performs one step of the pod replacement with this number.
    async fn replace(&self, number: usize, step: usize) -> Result<(), Error> {
        // Each is in the next EndpointSlice. A controller has only one update of a slice in flight, and concurrent ones
        // would conflict and be retried until the API server is overloaded.
        let slices = self.pods() / PODS_PER_SLICE;
        let old = number % slices * PODS_PER_SLICE + number / slices;
        let new = self.pods() + old;
        let (method, path, object) = match step {
            0 => (Method::DELETE, format!("{PODS}/{}?gracePeriodSeconds=0", objects::pod_name(old)), None),
            1 => (Method::POST, PODS.to_owned(), Some(objects::pod(new, old / PODS_PER_NODE))),
            2 => {
                let slice = old / PODS_PER_SLICE;
                let path = format!("{SLICES}/{}", objects::slice_name(slice));
                (Method::PUT, path, Some(objects::slice(slice, Some(old))))
            }
            _ => (Method::POST, EVENTS.to_owned(), Some(objects::event(old * WRITES_PER_REPLACEMENT + step, new))),
        };
        self.api.expect(method, &path, object.as_ref()).await.map(drop)
    }

    /// Lists a page of pods repeatedly. These are consistent reads, so the API server must query a member for the
    /// current revision.
    async fn list(&self, time: Duration) -> Result<Vec<f64>, Error> {
        let started = Instant::now();
        let mut millis = Vec::new();
        while started.elapsed() < time {
            let start = Instant::now();
            self.api.expect(Method::GET, &format!("{PODS}?limit={PAGE}"), None).await?;
            millis.push(1000.0 * start.elapsed().as_secs_f64());
            tokio::time::sleep(LIST_INTERVAL).await;
        }
        Ok(millis)
    }

    /// Watches all kinds of objects until the returned tasks are dropped.
    async fn watch(&self) -> Result<JoinSet<()>, Error> {
        let mut watches = JoinSet::new();
        for path in [NODES, LEASES, PODS, SLICES, EVENTS] {
            let list = self.api.expect(Method::GET, &format!("{path}?limit=1"), None).await?;
            let version = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
            let mut watch = self.api.watch(&format!("{path}?watch=1&resourceVersion={version}")).await?;
            watches.spawn(async move { while let Ok(Some(_)) = watch.next().await {} });
        }
        Ok(watches)
    }
}

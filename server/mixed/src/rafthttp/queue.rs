//! A queue of outgoing messages, bounded in count and in size.

use std::sync::Arc;

use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::message::Message;

/// A larger message fits only into an empty queue.
const BYTES_MAX: usize = 128 << 20;

pub struct Sender {
    messages: mpsc::Sender<(Message, OwnedSemaphorePermit)>,
    free_bytes: Arc<Semaphore>,
}

pub struct Receiver(mpsc::Receiver<(Message, OwnedSemaphorePermit)>);

pub fn new(capacity: usize) -> (Sender, Receiver) {
    let (messages, receiver) = mpsc::channel(capacity);
    (Sender { messages, free_bytes: Arc::new(Semaphore::new(BYTES_MAX)) }, Receiver(receiver))
}

impl Sender {
    /// Returns false if the queue is full or closed.
    pub fn push(&self, message: Message) -> bool {
        let permit = self.free_bytes.clone().try_acquire_many_owned(message.encoded_len().min(BYTES_MAX) as u32);
        permit.is_ok_and(|permit| self.messages.try_send((message, permit)).is_ok())
    }

    pub fn is_open(&self) -> bool {
        !self.messages.is_closed()
    }
}

impl Receiver {
    /// Returns `None` once the queue is empty and its sender is gone.
    pub async fn pop(&mut self) -> Option<Message> {
        self.0.recv().await.map(|(message, _)| message)
    }

    pub fn try_pop(&mut self) -> Option<Message> {
        self.0.try_recv().ok().map(|(message, _)| message)
    }
}

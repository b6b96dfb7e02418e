//! Method routers for handlers outside the hot path of issuing and validating tickets.
//!
//! They replace the functions of the same names in `axum::routing`. axum instantiates dozens of
//! generic items for each handler type, and for each item the compiler proves again that the
//! handler's future and state are `Send`. With our state that takes a third of a second per
//! handler. These functions erase the type first, which costs one allocation per request. Combine
//! methods with `merge`: `get(show).merge(post(save))`.

use std::pin::Pin;
use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::MethodRouter;

type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

#[derive(Clone)]
struct ErasedHandler<S>(Arc<dyn Fn(Request, S) -> ResponseFuture + Send + Sync>);

impl<S: 'static> ErasedHandler<S> {
    fn new<T>(handler: impl Handler<T, S>) -> Self {
        Self(Arc::new(move |request, state| {
            Box::pin(handler.clone().call(request, state))
        }))
    }
}

impl<S: Clone + 'static> Handler<(), S> for ErasedHandler<S> {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: S) -> ResponseFuture {
        (self.0)(request, state)
    }
}

/// Routes `GET` and `HEAD` requests to the handler.
pub fn get<T, S>(handler: impl Handler<T, S>) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    axum::routing::get(ErasedHandler::new(handler))
}

/// Routes `POST` requests to the handler.
pub fn post<T, S>(handler: impl Handler<T, S>) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    axum::routing::post(ErasedHandler::new(handler))
}

/// Routes `DELETE` requests to the handler.
pub fn delete<T, S>(handler: impl Handler<T, S>) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    axum::routing::delete(ErasedHandler::new(handler))
}

/// Routes requests of every method to the handler.
pub fn any<T, S>(handler: impl Handler<T, S>) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    axum::routing::any(ErasedHandler::new(handler))
}

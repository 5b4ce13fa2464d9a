//! Watches of the objects that a translation needs.

use std::fmt::Debug;
use std::sync::Arc;

use kube::Resource;
use kube::api::{Api, ApiResource};
use kube::runtime::watcher::Config;
use kubernetes_gateway::Objects;
use kubernetes_gateway::api::{
    BackendTlsPolicy, Gateway, GatewayClass, GatewayPolicy, GrpcRoute, HttpRoute, ReferenceGrant,
    TcpRoute, TlsRoute,
};
use operator_runtime::ResourceContext;
use operator_runtime::caches::{NoList, SharedCache, reduce};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::definitions::{AnyVersion, Installed};

/// Watches of the installed kinds of the Gateway API.
#[derive(Default)]
pub(super) struct Watches {
    classes: Watch<GatewayClass>,
    gateways: Watch<Gateway>,
    http_routes: Watch<HttpRoute>,
    grpc_routes: Watch<GrpcRoute>,
    tcp_routes: Watch<TcpRoute>,
    tls_routes: Watch<TlsRoute>,
    grants: Watch<ReferenceGrant>,
    tls_policies: Watch<BackendTlsPolicy>,
    jwt_policies: Watch<GatewayPolicy>,
}

/// Watch of one kind with its version; `None` if the kind is not installed.
type Watch<K> = Option<(ApiResource, SharedCache<K>)>;

impl Watches {
    /// Returns complete lists. Starts and ends watches as the definitions change.
    pub(super) async fn objects(
        &mut self,
        resources: &ResourceContext,
        installed: &Installed,
        wake: &mpsc::Sender<()>,
    ) -> Result<Objects, NoList> {
        let (reader, caches) = (Reader { resources, installed, wake }, &resources.caches);
        Ok(Objects {
            classes: reader.all(&mut self.classes).await?,
            gateways: reader.all(&mut self.gateways).await?,
            http_routes: reader.all(&mut self.http_routes).await?,
            grpc_routes: reader.all(&mut self.grpc_routes).await?,
            tcp_routes: reader.all(&mut self.tcp_routes).await?,
            tls_routes: reader.all(&mut self.tls_routes).await?,
            grants: reader.all(&mut self.grants).await?,
            tls_policies: reader.all(&mut self.tls_policies).await?,
            jwt_policies: reader.all(&mut self.jwt_policies).await?,
            namespaces: reader.ready(caches.namespaces()).await?.all(),
            services: reader.ready(caches.services()).await?.all(),
            slices: reader.ready(caches.slices()).await?.all(),
            pods: reader.ready(caches.pods()).await?.all(),
        })
    }
}

struct Reader<'a> {
    resources: &'a ResourceContext,
    installed: &'a Installed,
    wake: &'a mpsc::Sender<()>,
}

impl Reader<'_> {
    async fn all<K>(&self, watch: &mut Watch<K>) -> Result<Vec<Arc<K>>, NoList>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let installed = self.installed.values().find(|it| it.kind == K::kind(&()));
        watch.take_if(|(watched, _)| Some(&*watched) != installed);
        let Some(resource) = installed else { return Ok(Vec::new()) };
        let (_, cache) = watch.get_or_insert_with(|| {
            let api = Api::<AnyVersion<K>>::all_with(self.resources.client.clone(), resource);
            let is_same = |old: &K, new: &K| old.meta() == new.meta();
            (
                resource.clone(),
                SharedCache::start(api, Config::default(), |it| reduce(it.0), is_same),
            )
        });
        Ok(self.ready(cache).await?.all())
    }

    async fn ready<'c, T: Clone + Send + Sync + 'static>(
        &self,
        cache: &'c SharedCache<T>,
    ) -> Result<&'c SharedCache<T>, NoList> {
        cache.notify(self.wake);
        cache.ready().await.map(|()| cache)
    }
}

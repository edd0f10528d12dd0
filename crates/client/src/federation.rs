//! Federation with other clusters, for operators.

use reqwest::Method;
use rollcall_api::{AddPeerRequest, FederationKeyResponse, FederationResponse, PeerInfo, RemovePeerResponse};

use crate::client::{Client, addressable};
use crate::error::Error;
use crate::request::{Repeat, Request};

const FEDERATION: [&str; 2] = ["api", "federation"];
const PEERS: [&str; 3] = ["api", "federation", "peers"];

impl Client {
    /// Returns the peer clusters and their state. Only the leader knows how far sending to them has come.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn federation(&self) -> Result<FederationResponse, Error> {
        self.send(&Request::new(Method::GET, &FEDERATION, Repeat::Safe)).await
    }

    /// Returns this cluster's public key, which identifies it to other clusters. Creates the key if there is none
    /// yet.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn federation_key(&self) -> Result<FederationKeyResponse, Error> {
        let [api, federation] = FEDERATION;
        self.send(&Request::new(Method::POST, &[api, federation, "key"], Repeat::Safe)).await
    }

    /// Adds a peer cluster. Both clusters share instances from then on.
    ///
    /// # Errors
    /// 400 for invalid settings; 409 `peer_exists`, `peer_leaving`, `too_many_peers`.
    pub async fn add_peer(&self, peer: &AddPeerRequest) -> Result<PeerInfo, Error> {
        self.send(&Request::new(Method::POST, &PEERS, Repeat::IfNotApplied).json(peer)?).await
    }

    /// Removes a peer cluster and everything that was received from it.
    ///
    /// # Errors
    /// 404 `peer_not_found`.
    pub async fn remove_peer(&self, name: &str) -> Result<RemovePeerResponse, Error> {
        let [api, federation, peers] = PEERS;
        let path = [api, federation, peers, addressable(name)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Pauses the exchange with a peer cluster, or resumes it.
    ///
    /// # Errors
    /// 404 `peer_not_found`.
    pub async fn pause_peer(&self, name: &str, paused: bool) -> Result<PeerInfo, Error> {
        let [api, federation, peers] = PEERS;
        let step = if paused { "pause" } else { "resume" };
        let path = [api, federation, peers, addressable(name)?, step];
        self.send(&Request::new(Method::POST, &path, Repeat::Safe)).await
    }
}

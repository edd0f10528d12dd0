//! Answers of a platform that never end.

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::syncing::Registry;

async fn answer_without_end(stream: TcpStream) -> Option<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.ok()? > 2 {}
    stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n").await.ok()?;
    let blanks = vec![b' '; 1 << 20];
    // A command without a limit fails the test, but does not fill the machine's memory.
    for _ in 0..200 {
        stream.write_all(&blanks).await.ok()?;
    }
    std::future::pending().await
}

#[tokio::test]
async fn answer_without_end_is_refused_by_the_limit() {
    let (registry, listener) = (Registry::start(1).await, TcpListener::bind("127.0.0.1:0").await.expect("a port"));
    let server = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer_without_end(stream));
        }
    });
    let config = json!({
        "clusters": [{"name": "test", "cluster": {"server": server}}],
        "contexts": [{"name": "test", "context": {"cluster": "test"}}],
        "current-context": "test",
    });
    let kubeconfig = registry.cluster.directory().join("kubeconfig");
    std::fs::write(&kubeconfig, config.to_string()).expect("a file");
    for arguments in [
        &["consul", &server][..],
        &["docker", "--source", "engine"],
        &["kubernetes", "--source", "cluster", "--kubeconfig", kubeconfig.to_str().expect("UTF-8")],
    ] {
        let mut command = registry.command(arguments);
        command.env("DOCKER_HOST", &server).env_remove("HTTPS_PROXY").env_remove("https_proxy");
        registry.spawn(command).says("the answer is larger than the limit of 128 MiB").await;
    }
}

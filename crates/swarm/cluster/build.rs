//! Compiles the proto files with protox, so that the build needs no `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/cluster.proto");
    let descriptors = protox::compile(["proto/cluster.proto"], ["proto"])?;
    tonic_prost_build::configure().bytes(".").build_transport(false).compile_fds(descriptors)?;
    // The services' implementations compile several times as fast with our attribute.
    for file in std::fs::read_dir(std::env::var("OUT_DIR")?)? {
        let path = file?.path();
        std::fs::write(&path, std::fs::read_to_string(&path)?.replace("#[async_trait]", "#[skep_boxed::boxed]"))?;
    }
    Ok(())
}

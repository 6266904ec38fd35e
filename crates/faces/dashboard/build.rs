fn main() {
    // The compiler alone would not notice a new file.
    println!("cargo::rerun-if-changed=web");
}

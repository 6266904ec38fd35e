//! Comparison of an image's platform with the one that was requested for a container.

use super::config::ImageFile;
use super::registry::platforms::{fit, host_platform, parse_platform, wanted_platform};
use super::types::Platform;
use super::{ImageError, Result};

/// `wanted` is the API's `os[/arch[/variant]]`, or empty. If the image is for another platform, returns "not found", so
/// that the client pulls the right one. Without a requested platform, any image is accepted, since the host may have an
/// emulator; returns a warning then.
pub fn check_platform(reference: &str, image: &ImageFile, wanted: &str) -> Result<Option<String>> {
    let host = host_platform();
    let actual = Platform {
        architecture: or(&image.architecture, &host.architecture),
        os: or(&image.os, &host.os),
        variant: image.variant.clone(),
        ..Platform::default()
    };
    let platform = parse_platform(Some(wanted))?;
    if fit(&wanted_platform(Some(wanted))?, &actual) > 0 {
        return Ok(None);
    }
    let (platform, actual) = (words(&platform), words(&actual));
    if wanted.is_empty() {
        return Ok(Some(format!(
            "The requested image's platform ({actual}) does not match the detected host platform ({platform}) and no specific \
             platform was requested"
        )));
    }
    Err(ImageError::NotFound(format!(
        "image with reference {reference} was found but does not match the specified platform: wanted {platform}, actual: {actual}"
    )))
}

/// An image without this information is assumed to be for this host.
fn or(said: &str, otherwise: &str) -> String {
    if said.is_empty() { otherwise.to_owned() } else { said.to_owned() }
}

fn words(platform: &Platform) -> String {
    let Platform { os, architecture, variant, .. } = platform;
    if variant.is_empty() { format!("{os}/{architecture}") } else { format!("{os}/{architecture}/{variant}") }
}

/// Returns `os/arch[/variant]` without a default variant. The empty text means this host.
pub fn normalize_platform(text: &str) -> Result<String> {
    Ok(words(&parse_platform(Some(text))?).replace("arm64/v8", "arm64").replace("amd64/v1", "amd64"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(architecture: &str) -> ImageFile {
        ImageFile { os: "linux".into(), architecture: architecture.into(), ..ImageFile::default() }
    }

    #[test]
    fn an_image_for_another_platform_is_refused_or_warned_about() {
        let own = host_platform().architecture;
        let foreign = if own == "s390x" { "amd64" } else { "s390x" };
        for requested in ["", "linux", &own, &format!("linux/{own}")] {
            assert_eq!(check_platform("x", &image(&own), requested).unwrap(), None, "{requested:?}");
        }
        assert_eq!(check_platform("x", &image(foreign), foreign).unwrap(), None);
        let error = check_platform("x:1", &image(&own), &format!("linux/{foreign}")).unwrap_err();
        assert!(matches!(error, ImageError::NotFound(_)));
        let text = format!(
            "x:1 was found but does not match the specified platform: wanted linux/{foreign}, actual: linux/{own}"
        );
        assert!(error.to_string().contains(&text), "{error}");
        let warning = check_platform("x", &image(foreign), "").unwrap().expect("a warning");
        assert!(
            warning.starts_with(&format!("The requested image's platform (linux/{foreign}) does not match")),
            "{warning}"
        );
        assert!(matches!(check_platform("x", &image(&own), "linux//x"), Err(ImageError::Invalid(_))));
    }
}

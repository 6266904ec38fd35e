# Installs skep's client on Windows:  irm "$env:SKEP_DOWNLOADS/install.ps1" | iex
# It takes the same two variables as install.sh.
& {
    $ErrorActionPreference = 'Stop'
    [string]$downloads = if ($env:SKEP_DOWNLOADS) { $env:SKEP_DOWNLOADS.TrimEnd('/') } else { '@DOWNLOADS@' }
    if (-not $downloads) { throw 'Set $env:SKEP_DOWNLOADS to the URL or the folder of a release.' }
    [string]$folder = if ($env:SKEP_INSTALL_DIR) { $env:SKEP_INSTALL_DIR } else { "$env:LOCALAPPDATA\Programs\skep" }
    $web = New-Object Net.WebClient
    if ($web.DownloadString("$downloads/SHA256SUMS") -notmatch '(\w{64})  (skep-client-[\w.+-]+-windows\.zip)') {
        throw "$downloads has no client for Windows."
    }
    [string]$digest, [string]$name = $Matches[1], $Matches[2]
    [string]$archive = Join-Path ([IO.Path]::GetTempPath()) $name
    $web.DownloadFile("$downloads/$name", $archive)
    if ((Get-FileHash $archive).Hash -ne $digest) { throw "$name is damaged: it does not match SHA256SUMS." }
    Expand-Archive -Force $archive $folder
    Remove-Item $archive
    [IO.File]::WriteAllText((Join-Path $folder 'skep.downloads'), $downloads)

    [string]$path = [Environment]::GetEnvironmentVariable('Path', 'User')
    if ($folder -notin $path.Split(';')) { [Environment]::SetEnvironmentVariable('Path', "$path;$folder", 'User') }
    $env:Path += ";$folder"
    "Installed skep in $folder. Next: skep setup USER@HOST..."
}

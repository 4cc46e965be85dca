$ErrorActionPreference = 'Stop'

Set-Service MSiSCSI -StartupType Automatic
Start-Service MSiSCSI
$initiator = @(Get-InitiatorPort -ConnectionType iSCSI)[0].NodeAddress
$chap = $hosts[$initiator]
if ($null -eq $chap) { $chap = $hosts['*'] }
if ($null -eq $chap) {
  throw "This script is not for ${initiator}: run 'ashlar target allow $group --host $initiator' if it is new, and print the script again."
}

if (-not (Get-Command Get-WindowsFeature -ErrorAction SilentlyContinue)) {
  throw "Only Windows Server has MPIO. On other editions, use the commands of 'ashlar volume bind'."
}
if (-not (Get-WindowsFeature Multipath-IO).Installed) {
  $result = Install-WindowsFeature Multipath-IO
  if (-not $result.Success) { throw 'The installation of Multipath-IO has failed.' }
  if ("$($result.RestartNeeded)" -ne 'No') { throw 'MPIO needs a restart: restart this host, and run the script again.' }
}
if (-not (Get-MSDSMAutomaticClaimSettings).iSCSI) {
  if (Get-IscsiSession) {
    throw "MPIO must claim iSCSI disks, which also affects those that this host has now. If their vendor permits it, run 'Enable-MSDSMAutomaticClaim -BusType iSCSI', restart this host, and run the script again."
  }
  Enable-MSDSMAutomaticClaim -BusType iSCSI -Confirm:$false | Out-Null
}

function Get-Login { # returns the CHAP parameters
  if (-not $chap.User) { return @{} }
  if (-not $chap.Secret) { $chap.Secret = $env:CHAP_SECRET }
  if (-not $chap.Secret) { $chap.Secret = [Net.NetworkCredential]::new('', (Read-Host "CHAP secret of $($chap.User)" -AsSecureString)).Password }
  @{ ChapUsername = $chap.User; ChapSecret = $chap.Secret }
}

function Add-Path($address, $port) {
  $names = @($address) + @([Net.Dns]::GetHostAddresses($address) | ForEach-Object IPAddressToString)
  $session = Get-IscsiSession | Where-Object TargetNodeAddress -eq $target | Where-Object {
    Get-IscsiConnection -IscsiSession $_ -ErrorAction SilentlyContinue | Where-Object { $_.TargetAddress -in $names -and $_.TargetPortNumber -eq $port }
  } | Select-Object -First 1
  $persistent = @(Get-CimInstance -Namespace root/wmi -ClassName MSiSCSIInitiator_PersistentLoginClass |
    Where-Object { $_.TargetName -eq $target -and $_.TargetPortal.Address -in $names -and $_.TargetPortal.Port -eq $port })
  if ($session -and -not $session.IsConnected) { throw 'its session is not connected; if the secret has changed, disconnect it first' }
  if ($session -and $chap.User -and $session.AuthenticationType -eq 'NONE') { throw 'its session has no CHAP; disconnect it first' }
  if ($session -and $persistent) { return }
  $login = Get-Login
  if ($session) {
    Register-IscsiSession -SessionIdentifier $session.SessionIdentifier -IsMultipathEnabled $true @login -ErrorAction Stop | Out-Null
    return
  }
  Write-Host "logging in at ${address}:$port"
  if ($chap.User) { $login.AuthenticationType = 'ONEWAYCHAP' }
  $login += @{ TargetPortalAddress = $address; TargetPortalPortNumber = $port; ErrorAction = 'Stop' }
  # A discovery portal keeps its secret, so it is replaced. Sessions do not depend on it.
  Get-IscsiTargetPortal | Where-Object { $_.TargetPortalAddress -eq $address -and $_.TargetPortalPortNumber -eq $port } |
    Remove-IscsiTargetPortal -Confirm:$false -ErrorAction Stop
  New-IscsiTargetPortal @login | Out-Null
  # An old persistent login can have an old secret, and would make a second session at each boot.
  foreach ($old in $persistent) {
    $output = iscsicli RemovePersistentTarget $old.InitiatorInstance $old.TargetName $old.InitiatorPortNumber $old.TargetPortal.Address $port
    if ($LASTEXITCODE) { throw "iscsicli RemovePersistentTarget: $output" }
  }
  Connect-IscsiTarget -NodeAddress $target -IsMultipathEnabled $true -IsPersistent $true @login | Out-Null
}

$missing = foreach ($portal in $portals) {
  try { Add-Path $portal.Address $portal.Port } catch { "$($portal.Address):$($portal.Port) ($_)" }
}
Update-HostStorageCache
Get-Disk | Where-Object FriendlyName -like 'ASHLAR*' | Format-Table Number, UniqueId, Size, OperationalStatus | Out-Host
if ($missing) {
  throw "No path to $($missing -join ', '): check the network and 'ashlar session list --refused', and run the script again."
}
Write-Host "$initiator is logged in to $group at all portals"

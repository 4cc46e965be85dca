$ErrorActionPreference = 'Stop'

Set-Service MSiSCSI -StartupType Automatic
Start-Service MSiSCSI
$initiator = @(Get-InitiatorPort -ConnectionType iSCSI)[0].NodeAddress
$chap = $hosts[$initiator]
if ($null -eq $chap) { $chap = $hosts['*'] }
if ($null -eq $chap) {
  throw "This script is not for ${initiator}: run '$allow $initiator' if it is new, and print the script again."
}

function Wait-For($condition) {
  foreach ($attempt in 1..30) {
    if (& $condition) { return $true }
    Start-Sleep -Seconds 2
  }
  $false
}

function Resolve-Address($address) {
  $address
  try { [Net.Dns]::GetHostAddresses($address) | ForEach-Object IPAddressToString } catch { Write-Verbose "$_" }
}

function Test-Portal($portal, $address, $port) { # is ADDRESS:PORT that portal?
  if ($portal.Port -ne $port) { return $false }
  if ($portal.Address -in '*', $address) { return $true }
  [bool](Resolve-Address $portal.Address | Where-Object { $_ -in @(Resolve-Address $address) })
}

function Get-TargetSession($portal) { # returns the sessions of the target, or those that are connected to a portal
  Get-IscsiSession | Where-Object TargetNodeAddress -eq $target | Where-Object {
    -not $portal -or ($_.IsConnected -and (Get-IscsiConnection -IscsiSession $_ -ErrorAction SilentlyContinue |
      Where-Object { Test-Portal $portal $_.TargetAddress $_.TargetPortNumber }))
  }
}

function Get-StoredLogin($portal) { # returns the persistent logins of all targets, or those at a portal
  Get-CimInstance -Namespace root/wmi -ClassName MSiSCSIInitiator_PersistentLoginClass |
    Where-Object { -not $portal -or (Test-Portal $portal $_.TargetPortal.Address $_.TargetPortal.Port) }
}

function Remove-StoredLogin($logins) {
  foreach ($old in $logins) {
    $output = iscsicli RemovePersistentTarget $old.InitiatorInstance $old.TargetName $old.InitiatorPortNumber $old.TargetPortal.Address $old.TargetPortal.Port
    if ($LASTEXITCODE) { throw "iscsicli RemovePersistentTarget: $output" }
  }
}

function Remove-DiscoveryPortal($portal) { # sessions do not depend on it
  Get-IscsiTargetPortal | Where-Object { $_.TargetPortalAddress -eq $portal.Address -and $_.TargetPortalPortNumber -eq $portal.Port } |
    Remove-IscsiTargetPortal -Confirm:$false -ErrorAction Stop
}

# In a failover cluster, Get-Disk has no number for a disk that another node owns, or leaves the disk out. So a disk is known by
# its UniqueId. Its number only tells apart the copies of a disk that MPIO has not claimed.
function Get-SessionDisk($sessions) {
  $sessions | Where-Object IsConnected | ForEach-Object {
    $listed = @(Get-Disk -iSCSISession $_ -ErrorAction SilentlyContinue)
    $listed
    Get-UnlistedDisk $_ $listed
  } | Sort-Object UniqueId, Number -Unique
}

function Get-UnlistedDisk($session, $listed) { # returns the other disks that the initiator reports for a session
  $ids = @($listed | ForEach-Object UniqueId)
  if (-not ($volumes.Keys | Where-Object { $_ -notin $ids })) { return }
  $numbers = @(Get-CimInstance -Namespace root/wmi -ClassName MSiSCSIInitiator_SessionClass -ErrorAction SilentlyContinue |
    Where-Object SessionId -eq $session.SessionIdentifier | ForEach-Object { $_.Devices } | ForEach-Object { $_.DeviceNumber })
  $listedNumbers = @($listed | ForEach-Object Number)
  foreach ($drive in Get-CimInstance -ClassName Win32_DiskDrive | Where-Object { $_.Index -in $numbers -and $_.Index -notin $listedNumbers }) {
    $serial = "$($drive.SerialNumber)".Trim()
    $id = @($serials.Keys | Where-Object { $serial -and $serials[$_] -ceq $serial })
    if ($id.Count -ne 1) { $id = @("drive $($drive.Index)") }
    if ($id[0] -notin $ids) { [pscustomobject]@{ UniqueId = $id[0]; Number = $drive.Index } }
  }
}

function Get-SingleDisk($sessions) { # returns the numbers of the disks that MPIO has not claimed
  $drives = @(Get-CimInstance -ClassName Win32_DiskDrive)
  $claimed = @($drives | Where-Object PNPDeviceID -like 'MPIO\*' | ForEach-Object Index)
  Get-SessionDisk $sessions | ForEach-Object {
    # A disk without a number may be any drive of this vendor.
    if ($null -eq $_.Number) { $drives | Where-Object PNPDeviceID -like '*VEN_ASHLAR*' | ForEach-Object Index } else { $_.Number }
  } | Where-Object { $_ -notin $claimed } | Sort-Object -Unique
}

function Get-MissingDisk($session, $others) { # returns the disks of a session that the other sessions lack
  $found = @(Get-SessionDisk $others | ForEach-Object { "$($_.UniqueId) $($_.Number)" })
  Get-SessionDisk $session | Where-Object { "$($_.UniqueId) $($_.Number)" -notin $found }
}

function Get-DiskProblem($at) { # returns what keeps a volume from being one disk with a path through each portal
  $sessions = @(Get-TargetSession)
  $disks = @(Get-SessionDisk $sessions)
  foreach ($naa in $volumes.Keys) {
    $count = @($disks | Where-Object UniqueId -eq $naa).Count
    if ($count -gt 1) { "volume $($volumes[$naa]) appears as $count disks" }
  }
  foreach ($portal in $at) {
    $found = @(Get-SessionDisk @(Get-TargetSession $portal) | ForEach-Object UniqueId)
    $volumes.Keys | Where-Object { $_ -notin $found } | ForEach-Object { "volume $($volumes[$_]) has no path through $($portal.Address):$($portal.Port)" }
  }
  if ($mpio) { Get-SingleDisk $sessions | ForEach-Object { "MPIO has not claimed disk $_" } }
}

function Stop-Session($session) { # ends a session, unless a disk depends on it
  $spare = {
    $others = @(Get-TargetSession | Where-Object { $_.IsConnected -and $_.SessionIdentifier -ne $session.SessionIdentifier })
    $others -and (@(Get-SessionDisk $others).Count -or -not $volumes.Count) -and -not (Get-MissingDisk $session $others)
  }
  $command = "Disconnect-IscsiTarget -NodeAddress '$target' -SessionIdentifier $($session.SessionIdentifier)"
  try {
    if (-not $mpio -or -not (Wait-For $spare)) { throw 'a disk has no other path' }
    Disconnect-IscsiTarget -NodeAddress $target -SessionIdentifier $session.SessionIdentifier -Confirm:$false -ErrorAction Stop | Out-Null
  } catch {
    throw "an old session cannot be ended ($_): stop using the volumes, and run `"$command`""
  }
}

# A session keeps its credentials, and Windows does not show them. So a new session replaces it, and the stored login is
# changed only after that has worked.
function Update-Path($portal) {
  $name = "$($portal.Address):$($portal.Port)"
  $old = @(Get-TargetSession $portal)
  $stored = @(Get-StoredLogin $portal | Where-Object TargetName -eq $target)
  $otherMethod = $old | Where-Object { ("$($_.AuthenticationType)" -eq 'NONE') -eq [bool]$chap.User }
  # A missing disk needs a new login too: until then, a gateway hides a LUN that has got another volume.
  if ($old.Count -eq 1 -and $stored.Count -eq 1 -and -not $otherMethod -and -not $chap.Secret -and
    (Wait-For { -not (Get-DiskProblem $portal) })) { return }
  if ($chap.User -and -not $chap.Secret) { throw "the CHAP secret of $($chap.User) is missing: $howToGive, or type it in" }
  $secret = @{}
  $login = @{ TargetPortalAddress = $portal.Address; TargetPortalPortNumber = $portal.Port; ErrorAction = 'Stop' }
  if ($chap.User) {
    $secret = @{ ChapUsername = $chap.User; ChapSecret = $chap.Secret }
    $login += $secret + @{ AuthenticationType = 'ONEWAYCHAP' }
  }
  Remove-DiscoveryPortal $portal # it keeps its secret too
  New-IscsiTargetPortal @login | Out-Null
  if ($old -and -not $mpio) {
    $byHand = "stop using the volumes, run `"Disconnect-IscsiTarget -NodeAddress '$target'`""
    if ($otherMethod) { throw "its session has other CHAP settings, and is the only path: $byHand" }
    Remove-StoredLogin $stored
    Register-IscsiSession -SessionIdentifier $old[0].SessionIdentifier -IsMultipathEnabled $false @secret -ErrorAction Stop | Out-Null
    if ($chap.User) { Write-Warning "The secret is stored. If it is new, the session at $name would reconnect with the old one: $byHand, and run the script again." }
    return
  }
  $old | Select-Object -Skip 1 | ForEach-Object { Stop-Session $_ } # so that failed runs do not pile up sessions
  Write-Host "logging in at $name"
  $new = Connect-IscsiTarget -NodeAddress $target -IsMultipathEnabled $mpio -IsPersistent (-not $stored) @login
  if ($stored) {
    Remove-StoredLogin $stored
    Register-IscsiSession -SessionIdentifier $new.SessionIdentifier -IsMultipathEnabled $mpio @secret -ErrorAction Stop | Out-Null
  }
  if ($old) {
    $complete = Wait-For { -not (Get-MissingDisk $old[0] $new) }
    if (-not $complete) { throw 'the new session lacks a disk of the old one, which stays' }
    Stop-Session $old[0]
  }
}

function Remove-Path($portal) {
  Write-Host "removing the path to $($portal.Address):$($portal.Port), where the cluster has no gateway"
  foreach ($session in @(Get-TargetSession $portal)) { Stop-Session $session }
  Remove-StoredLogin @(Get-StoredLogin $portal | Where-Object TargetName -eq $target)
  if (-not (Get-StoredLogin $portal)) { Remove-DiscoveryPortal $portal }
}

$mpio = $multipath -ne 'unused'
if ($mpio -and -not (Get-Command Get-WindowsFeature -ErrorAction SilentlyContinue)) {
  if ($multipath -eq 'required') { throw "Only Windows Server has MPIO. On other editions, attach each volume with 'ashlar volume bind'." }
  Write-Warning 'Only Windows Server has MPIO, so this host gets one path.'
  $mpio = $false
  $portals = @(@($portals | Where-Object { Get-TargetSession $_ }) + $portals | Select-Object -First 1)
}
if ($mpio) {
  if (-not (Get-WindowsFeature Multipath-IO).Installed) {
    $result = Install-WindowsFeature Multipath-IO
    if (-not $result.Success) { throw 'The installation of Multipath-IO has failed.' }
    if ("$($result.RestartNeeded)" -ne 'No') { throw 'MPIO needs a restart: restart this host, and run the script again.' }
  }
  $supported = @(Get-MSDSMSupportedHW | Where-Object { $_.VendorId.Trim() -eq 'ASHLAR' } | ForEach-Object { $_.ProductId.Trim() })
  $unsupported = @($products | Where-Object { $_ -notin $supported })
  foreach ($product in $unsupported) { New-MSDSMSupportedHW -VendorId ASHLAR -ProductId $product -ErrorAction Stop | Out-Null }
  if ($unsupported) { Update-MPIOClaimedHW -Confirm:$false -ErrorAction SilentlyContinue | Out-Null } # the disks show whether it has worked
}
Update-HostStorageCache
if ($mpio -and -not (Wait-For { -not @(Get-SingleDisk @(Get-TargetSession)).Count })) {
  throw "MPIO has not claimed all disks of ${group}. If its volumes have changed, print the script again. Otherwise restart this host, and run the script again."
}

if ($chap.User -and -not $chap.Secret) {
  $chap.Secret = $given
  if (-not $chap.Secret -and ($Host.Name -ne 'ConsoleHost' -or -not [Console]::IsInputRedirected)) {
    try { $chap.Secret = [Net.NetworkCredential]::new('', (Read-Host "CHAP secret of $($chap.User)" -AsSecureString)).Password } catch { Write-Verbose "$_" }
  }
  if (-not $chap.Secret) { Write-Warning "This host keeps its stored CHAP secret. If the secret has changed, $howToGive, and run the script again." }
}

$existing = @(Get-StoredLogin | Where-Object TargetName -eq $target | ForEach-Object { @{ Address = $_.TargetPortal.Address; Port = $_.TargetPortal.Port } }) +
  @(Get-TargetSession | ForEach-Object { Get-IscsiConnection -IscsiSession $_ -ErrorAction SilentlyContinue } |
    ForEach-Object { @{ Address = $_.TargetAddress; Port = $_.TargetPortNumber } })
$kept = @()
$stale = @()
foreach ($at in $existing) {
  if ($portals + $kept + $stale | Where-Object { Test-Portal $_ $at.Address $at.Port }) { continue }
  if ($clusterPortals | Where-Object { Test-Portal $_ $at.Address $at.Port }) { $kept += $at } else { $stale += $at }
}

$down = @($kept | Where-Object { -not (Get-TargetSession $_) })
$failures = @(foreach ($portal in $portals + $kept) {
  $name = "$($portal.Address):$($portal.Port)"
  if ($portal -in $down) {
    Write-Warning "The path to $name is down, and keeps its settings. When its gateway is up, print and run the script again."
    continue
  }
  try { Update-Path $portal } catch { "$name ($_)" }
})
if ($failures) {
  throw "Cannot set up the path to $($failures -join ', '). Check the network, the secret and 'ashlar session list --refused', and run the script again."
}
foreach ($portal in $stale) { Remove-Path $portal }
# A session that is reconnecting shows no portal, and may have old credentials. Each portal has a working one now, except
# those that are down. If they account for all such sessions, these stay, so that the paths return with their gateways.
$reconnecting = @(Get-TargetSession | Where-Object { -not $_.IsConnected })
if ($reconnecting.Count -gt $down.Count) { $reconnecting | ForEach-Object { Stop-Session $_ } }

if (-not (Wait-For { -not (Get-DiskProblem $portals) })) {
  throw "Each volume must be one disk with all its paths, but $(@(Get-DiskProblem $portals) -join '; '). If the volumes of $group have changed, print the script again. If MPIO has not claimed a disk, restart this host."
}
foreach ($disk in Get-SessionDisk @(Get-TargetSession) | Sort-Object Number) {
  $which = if ($null -eq $disk.Number) { 'a disk of another node' } else { "disk $($disk.Number)" }
  Write-Host "$which is $($disk.UniqueId) $($volumes[$disk.UniqueId])"
}
Write-Host "$initiator is logged in to $group at $(@($portals | ForEach-Object { "$($_.Address):$($_.Port)" }) -join ' ')"

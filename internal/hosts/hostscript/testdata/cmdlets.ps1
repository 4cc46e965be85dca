# The cmdlets of a Windows Server whose initiator name is $env:NAME. The address $env:DOWN does not respond, the one in
# $env:LOST has no session, and with $env:OTHER the host has other iSCSI storage.
$ErrorView = 'NormalView'
function Add-Change($text) { Add-Content changes $text }
function Get-State($name) { if (Test-Path $name) { Get-Content $name | ConvertFrom-Json } }
function Add-State($name, $value) { $value | ConvertTo-Json -Compress | Add-Content $name }

function Set-Service {}
function Start-Service {}
function Update-HostStorageCache {}
function Get-Disk {}
function Get-InitiatorPort { @{ NodeAddress = $env:NAME } }
function Get-WindowsFeature { @{ Installed = Test-Path installed } }
function Install-WindowsFeature { Add-State installed 1; Add-Change install; @{ Success = $true; RestartNeeded = 'Yes' } }
function Get-MSDSMAutomaticClaimSettings { @{ iSCSI = Test-Path claimed } }
function Enable-MSDSMAutomaticClaim { Add-State claimed 1; Add-Change claim }
function Get-IscsiSession {
  if ($env:OTHER) { [pscustomobject]@{ TargetNodeAddress = 'other'; IsConnected = $true; TargetAddress = '2001:db8::2'; TargetPortNumber = 3261 } }
  Get-State sessions | Where-Object TargetAddress -ne $env:LOST
}
function Get-IscsiConnection { [CmdletBinding()] param($IscsiSession) $IscsiSession }
function Get-CimInstance { Get-State persistent }
function iscsicli { Add-Change "$($args[0]) $($args[4])" }
function Get-IscsiTargetPortal { Get-State portals }
function Remove-IscsiTargetPortal { process { if ($_) { Add-Change "remove $($_.TargetPortalAddress)" } } }
function New-IscsiTargetPortal {
  [CmdletBinding()] param([string]$TargetPortalAddress, [uint16]$TargetPortalPortNumber, $AuthenticationType, $ChapUsername, $ChapSecret)
  if ($TargetPortalAddress -eq $env:DOWN) { throw 'down' }
  Add-State portals @{ TargetPortalAddress = $TargetPortalAddress; TargetPortalPortNumber = $TargetPortalPortNumber }
  Add-Change "discover ${TargetPortalAddress}:$TargetPortalPortNumber|$AuthenticationType|$ChapUsername|$ChapSecret"
}
function Connect-IscsiTarget {
  [CmdletBinding()] param($NodeAddress, [string]$TargetPortalAddress, [uint16]$TargetPortalPortNumber, [ValidateSet($true)][bool]$IsPersistent,
    [ValidateSet($true)][bool]$IsMultipathEnabled, $AuthenticationType, $ChapUsername, $ChapSecret)
  Add-State sessions @{ TargetNodeAddress = $NodeAddress; IsConnected = $true; TargetAddress = $TargetPortalAddress; TargetPortNumber = $TargetPortalPortNumber }
  $portal = @{ Address = $TargetPortalAddress; Port = $TargetPortalPortNumber }
  Add-State persistent @{ InitiatorInstance = 'i'; TargetName = $NodeAddress; InitiatorPortNumber = 1; TargetPortal = $portal }
  Add-Change "connect ${TargetPortalAddress}:$TargetPortalPortNumber|$AuthenticationType|$ChapUsername|$ChapSecret"
}

# The cmdlets of a Windows Server, with the parameters of Microsoft's documentation. script_host_test.go carries them out.
# With $env:EDITION set to "client", there is no MPIO.
$ErrorView = 'NormalView'
$calls = [IO.StreamWriter]::new([IO.File]::Open('/dev/fd/3', 'Open', 'Write', 'ReadWrite'))
$replies = [IO.StreamReader]::new([IO.File]::Open('/dev/fd/4', 'Open', 'Read', 'ReadWrite'))
function Send-Call {
  $calls.WriteLine($args -join "`t")
  $calls.Flush()
  $reply = $replies.ReadLine()
  if ($replies.ReadLine() -ne 'exit 0') { throw $reply }
  if ($reply -ne 'null') { $reply | ConvertFrom-Json }
}

function Set-Service {}
function Start-Service {}
function Start-Sleep {}
function Get-InitiatorPort { Send-Call initiator }
function Update-HostStorageCache { Send-Call rescan }
function Get-Disk { [CmdletBinding()] param([Parameter(Mandatory)]$iSCSISession) Send-Call disks $iSCSISession.SessionIdentifier }
function Get-CimInstance {
  [CmdletBinding()] param($Namespace = 'root/cimv2', $ClassName)
  switch ("$Namespace/$ClassName") {
    root/wmi/MSiSCSIInitiator_PersistentLoginClass { Send-Call stored }
    root/wmi/MSiSCSIInitiator_SessionClass { Send-Call devices }
    root/cimv2/Win32_DiskDrive { Send-Call drives }
    default { throw "Invalid class $_" }
  }
}

if ($env:EDITION -ne 'client') {
  function Get-WindowsFeature { @{ Installed = $env:EDITION -ne 'new' } }
  function Install-WindowsFeature { @{ Success = $true; RestartNeeded = 'Yes' } }
  function Get-MSDSMSupportedHW { Send-Call hardware }
  function New-MSDSMSupportedHW { [CmdletBinding()] param([ValidateSet('ASHLAR')]$VendorId, [string]$ProductId) Send-Call support $ProductId }
  function Update-MPIOClaimedHW { [CmdletBinding(SupportsShouldProcess)] param() Send-Call claim }
}

function Get-IscsiTargetPortal { Send-Call portals }
function New-IscsiTargetPortal {
  [CmdletBinding()] param([string]$TargetPortalAddress, [uint16]$TargetPortalPortNumber, $AuthenticationType, $ChapUsername, $ChapSecret)
  Send-Call discover "${TargetPortalAddress}:$TargetPortalPortNumber"
}
function Remove-IscsiTargetPortal {
  [CmdletBinding(SupportsShouldProcess)] param([Parameter(ValueFromPipeline)]$InputObject)
  process { Send-Call undiscover "$($InputObject.TargetPortalAddress):$($InputObject.TargetPortalPortNumber)" }
}
function Get-IscsiSession { Send-Call sessions }
function Get-IscsiConnection { [CmdletBinding()] param($IscsiSession) if ($IscsiSession.Connection) { $IscsiSession.Connection } }
function Connect-IscsiTarget {
  [CmdletBinding()] param([string]$NodeAddress, [string]$TargetPortalAddress, [uint16]$TargetPortalPortNumber, [bool]$IsPersistent,
    [bool]$IsMultipathEnabled, [ValidateSet('ONEWAYCHAP')]$AuthenticationType, [string]$ChapUsername, [string]$ChapSecret)
  if (-not $AuthenticationType) { $ChapUsername = '' }
  Send-Call connect $NodeAddress "${TargetPortalAddress}:$TargetPortalPortNumber" $ChapUsername $ChapSecret $IsMultipathEnabled $IsPersistent
}
function Register-IscsiSession {
  [CmdletBinding()] param([string]$SessionIdentifier, [bool]$IsMultipathEnabled, [string]$ChapUsername, [string]$ChapSecret)
  Send-Call register $SessionIdentifier $ChapUsername $ChapSecret
}
function Disconnect-IscsiTarget {
  [CmdletBinding(SupportsShouldProcess)] param([string]$NodeAddress, [Parameter(Mandatory)][string]$SessionIdentifier)
  Send-Call disconnect $SessionIdentifier
}
function iscsicli([ValidateSet('RemovePersistentTarget')]$command, $instance, $name, $initiatorPort, $address, $port) {
  Send-Call unregister $name "${address}:$port"
}


package action

// Field is a request field with which a caller can avoid an error, with the name of its message. The metaserver sends it in
// the error detail metav1.Advice, so that a client without command-line flags can give the advice in its own words.
// The values are part of the API. A field that several requests have is named after one of them.
type Field string

// The fields.
const (
	BackupCluster    Field = "BackupSelector.cluster"
	Confirmed        Field = "UnmapLUNRequest.confirmed"
	DeleteBackups    Field = "SetScheduleRequest.delete_backups"
	DeleteSnapshots  Field = "SetScheduleRequest.delete_snapshots"
	EraseDrive       Field = "AddDiskRequest.erase"
	ExistingPrefix   Field = "CreateUserRequest.existing"
	ForceDeletePool  Field = "DeletePoolRequest.force"
	ForceDrain       Field = "DrainMachineRequest.force"
	ForceMaintenance Field = "SetMaintenanceRequest.force"
	ForceReuse       Field = "MapLUNRequest.force"
	ForceSetPool     Field = "SetPoolRequest.force"
	ForceShutdown    Field = "ShutdownClusterRequest.force"
	KeepBackups      Field = "SetScheduleRequest.keep_backups"
	KeepSnapshots    Field = "SetScheduleRequest.keep"
	LongSecrets      Field = "AllowInitiatorRequest.long_secrets"
	ReplaceUser      Field = "CreateUserRequest.replace"
	RollbackAttached Field = "RollbackVolumeRequest.attached"
	Shared           Field = "MapLUNRequest.shared"
)

// Advice is the part of an error's message that says how to set a field on the command line.
type Advice struct {
	Field Field
	Text  string
}

func (a Advice) String() string { return a.Text }

// Say returns the advice to set the field, in the given words.
func (f Field) Say(text string) Advice { return Advice{Field: f, Text: text} }

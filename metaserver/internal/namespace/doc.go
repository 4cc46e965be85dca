// Package namespace keeps everything that gateways export: volumes, and targets with their LUNs and access lists. Each
// part of it is a type with its own state and records:
//
//	Volumes        table "volume"       key ID      VolumeRecord
//	Trash          table "trash"        key ID      VolumeRecord of a deleted volume that can come back, and Discarded
//	                                    key "clock" the time of the trash
//	Targets        table "target"       key IQN     TargetRecord
//	               table "grant"        key IQN/INITIATOR  an entry of an access list; CHAP secrets sealed (package seal)
//	Reservations   table "reservation"  key ID      the reservations of a volume, as long as there is the volume
//	Access         no table             who may use a volume, and loss of access
//	Paths          package attachments  which gateway owns the path of an initiator to a volume
//	Snapshots      package snapshots    snapshots and their schedules
//	Clones         package snapshots       clones, rollbacks, flattens and imports; their state is in VolumeRecord
//	Restores       no table             reconciles volumes with their copysets after a metadata restore
//
// The table "ids" has the next free ids under the key "namespace". Ids are 16 hexadecimal digits.
//
// # Changes
//
// All parts share one metastore.Writer. So each change is one transaction, which may have records of several parts, and
// a change of one part excludes changes of the others. A method with a change looks as follows:
//
//	err := vs.n.w.Update(ctx, func(x *metastore.Tx) error {
//		old, err := vs.named(name)  // reads records, and refuses (package apierr)
//		…
//		next := *old                // a record is replaced, and never changed in place
//		next.Name = to
//		vs.put(x, &next)            // adds the record, and the step that applies it to memory
//		return nil
//	})
//
// # Taking access away
//
// Each request to a copyset carries the access generation of its volume, and copysets refuse older generations. Unmapping,
// denying and deleting raise the generation. The transaction that takes the access away also stores the new generation and
// the list of copysets to tell. Package revoke tells them, and Access shortens the list until it is empty, also after a
// change of the active metaserver. The administrator's call waits for that a short while. So access is usually gone when
// the call returns.
//
// A volume that was deleted for good keeps its record, without a name, until every copyset has freed its space.
//
// # Identity
//
// A volume's NAA-6 designator is, from its first byte (SPC-4 7.8.6.6.5):
//
//	4 bits   6
//	24 bits  company id 02A51A: ashlar has no registered one. The bit that marks locally administered addresses is set,
//	         so that it is no IEEE-registered company's
//	100 bits random, made with the volume
//
// Its serial number is the last 8 bytes of the designator as 16 hexadecimal digits. Both stay for the volume's life.
package namespace

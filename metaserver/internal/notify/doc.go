// Package notify tells administrators of alarms, by webhook and email.
//
//	table    key           record
//	channel  channel's id  its settings, with the secrets sealed; part of backups
//	outbox   channel's id  the alarms that it was told of, its queue, and its last results; not part of backups
//
// Earlier releases ignore both tables, so they need no feature level.
//
// With each update, the raised alarms are compared with those that each channel was told of, and the differences are
// queued as notices. Each channel has a goroutine that sends them in messages.
//
// Invariants:
//
//  1. A notice is queued in the same record, and so in the same transaction, that marks the alarm as told. A failover
//     therefore neither repeats nor drops it.
//  2. A message is stored before it is sent, and never changes. It is sent again, with the same id, until its delivery
//     is stored. The exception is an etcd that rejects changes: that is an alarm too, so messages are sent anyway.
//  3. An alarm ends only after a term that knows the cluster's state has not seen it for the hold time.
//  4. A full queue takes no notices, but the comparison continues later. Only alarms that start and end meanwhile are
//     lost, and the next message counts them.
//  5. No error contains a secret or text from the receiver.
package notify

// Package notify reports incidents to administrators, by webhook and email.
//
//	table    key           record
//	channel  channel's id  its settings, with the secrets sealed; part of backups
//	outbox   channel's id  what it was told, its queue, and its last results; not part of backups
//
// With each update, the cluster's incidents are compared with those that each channel was told of. An incident has no
// lasting identity in the status, so a channel follows it by its causes and its critical alarms, as an episode. The start,
// escalation and end of an episode are queued as changes, which make the text for people. The starts and ends of its alarms
// are queued as notices, which programs read. Each channel has a goroutine that sends both in messages.
//
// Invariants:
//
//  1. A change or notice is queued in the same record, and so in the same transaction, that marks it as told. A failover
//     therefore neither repeats nor drops it.
//  2. A message is stored before it is sent, and never changes. It is sent again, with the same id, until its delivery
//     is stored. The exception is an etcd that rejects changes: that is an alarm too, so messages are sent anyway.
//  3. An alarm ends only after a term that knows the cluster's state has not seen it for the hold time.
//  4. A full queue takes no notices, but the comparison continues later. Only alarms that start and end meanwhile are
//     lost, and the next message counts them.
//  5. An episode escalates only if it gets a new cause or becomes critical. Its other alarms cause no message, except
//     that a receiver that may be a program gets the start and end of each cause and each critical alarm without delay.
//  6. No error contains a secret. Text from the receiver gets into one only through quoteReason.
package notify

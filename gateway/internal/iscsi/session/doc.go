// Package session implements the iSCSI session after login: the full feature phase of normal and discovery sessions
// (RFC 7143 sections 4 and 11). It is a state machine without sockets, goroutines, files or a clock.
//
//	           PDUs of the initiator                                PDUs to send
//	                   │                                                 ▲
//	   Conn.Claim ──► data read into Place ──► Conn.Receive        Conn.Take
//	                                              │                      │
//	┌─ Session ───────────────────────────────────▼──────────────────────┴───────────┐
//	│ window (CmdSN) ─► taskSet ─► dataout, R2T ─► Task is ready ─────► sendQueue    │
//	└──────────────────────────────────────────────────────────────┬──────────▲──────┘
//	                                               Effects.Start   ▼          │ Complete
//	                                                            Task.Run (backend)
//
// Each concept has a type with its state:
//
//	window       window.go      the order of commands by CmdSN, and how many the initiator may send
//	Task         task.go        one command from its arrival to its status; tasks.go and taskset.go have all of them
//	             command.go     SCSI Command and Data-Out PDUs; package dataout has the data of a command
//	memory       memory.go      the session's part of the gateway's buffers
//	taskManager  management.go  aborts, resets and their fences; package pending has the answers that wait
//	sendQueue    sendqueue.go   Data-In, responses and StatSN of a connection; fence.go orders several connections
//	pinger       ping.go        pings, for proof.go (is a command still wanted?) and receipt.go (has a status arrived?)
//
// Inputs are PDUs (Claim, Receive), finished tasks (Complete) and granted memory (Memory). The owner of the sockets
// also calls Ping, Lost and Congested. Other sessions and the gateway cause AbortUnit and End. Outputs are the
// tasks to run, the connections with PDUs to send (Effects), and the PDUs themselves (Take).
//
// Concurrency. The caller owns one mutex per session, and holds it while it calls the methods of Session and Conn.
// This package has no lock of its own. Task.Run is the exception: it runs without that mutex, on a goroutine of the
// caller's. Buffers are reference-counted, so the reader or writer of a socket may use one without the mutex, even
// after its task has ended.
//
// Numbers. CmdSN counts the commands of a session; a command runs in its turn. The initiator may send commands up
// to MaxCmdSN. MaxCmdSN advances when the response of a command is taken for sending, and never goes back. A slow
// backend or network thus closes the window without further signals. StatSN is assigned in Take, in the order of the
// wire.
//
//	acknowledged ... ExpCmdSN ........ MaxCmdSN
//	  in execution  │ may be sent now │
//	                │◄─ window - active ─►
//
// Memory. New reserves a slot for each command of the window, as large as the unsolicited data of one command. So a
// connection is always read, and a command whose data fits the slot is always served. Larger data needs a loan of
// the memory that all sessions share, and its task waits if there is none. Each session's share is limited to leave
// memory for the others. See package bufferpool.
//
// Connections. A session has up to ConnMax. A task belongs to the connection of its command: its data and its status go
// there, and it is aborted when that connection is lost. The session ends with its last connection.
//
// Aborts. An aborted task that was already running may have writes on their way in the store. These writes are
// fenced (Env.Abort). The response that tells the initiator of the task's end waits for the fence: see package
// pending.
//
// Errors. ErrorRecoveryLevel is 0: a PDU that breaks a rule is answered with Reject and the connection is closed. A
// well-formed request that is not supported is rejected, and the connection goes on.
package session

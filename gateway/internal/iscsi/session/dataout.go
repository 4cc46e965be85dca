package session

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// dataOut receives the data that the initiator sends for one command (RFC 7143 sections 11.7 and 11.8).
//
//	SCSI Command ── immediate data ──► Data-Out, unsolicited ──► R2T ──► Data-Out, solicited ──► R2T ──► …
//	                0                  up to FirstBurstLength            MaxBurstLength at most
//
// DataPDUInOrder and DataSequenceInOrder are always Yes, so the data arrives contiguously from offset 0. The zero value
// has no data.
type dataOut struct {
	buf         *bufferpool.Buffer // nil: none yet
	received    uint32             // bytes, from offset 0
	unsolicited bool               // the unsolicited sequence is open
	dataSN      pdu.DataSN
	asked       uint32 // end of the data that was received or solicited
	want        uint32 // end of the data that will be solicited
	r2tSN       pdu.R2TSN
	open        []r2tSequence // solicited sequences, oldest first
	// spoiled is set when a Data-Out was missing or out of order. Further data is discarded, and the command fails once
	// every solicited sequence has ended (RFC 7143 sections 7.8 and 7.9).
	spoiled bool
}

// r2tSequence is one solicited sequence.
type r2tSequence struct {
	ttt    pdu.TTT
	end    uint32 // offset just past the sequence
	dataSN pdu.DataSN
}

// begin starts a transfer with n bytes of immediate data in buf, which may be nil. unsolicited is true if an
// unsolicited sequence follows.
func (t *dataOut) begin(buf *bufferpool.Buffer, n int, unsolicited bool) {
	t.buf = buf
	t.received = uint32(n)
	t.unsolicited = unsolicited
}

// release releases the buffer once the data is no longer needed.
func (t *dataOut) release() {
	t.buf.Release()
	t.buf = nil
}

// end releases the buffer and makes t ready for another command.
func (t *dataOut) end() {
	t.release()
	*t = dataOut{open: t.open[:0]}
}

// setWanted sets the number of bytes that the command needs. What does not arrive unsolicited will be solicited.
func (t *dataOut) setWanted(n uint32) { t.want = max(n, t.received) }

// wanted returns the bytes that the command needs.
func (t *dataOut) wanted() int { return int(t.want) }

// data returns the received data; nil if there is no buffer.
func (t *dataOut) data() []byte {
	if t.buf == nil {
		return nil
	}
	return t.buf.Bytes()[:min(int(t.received), t.buf.Len())]
}

// complete reports whether no more data will arrive. The data of a spoiled transfer must not be used.
func (t *dataOut) complete() bool {
	if t.spoiled {
		return !t.sending()
	}
	return !t.unsolicited && t.received >= t.want
}

// isSpoiled reports whether a Data-Out was missing or out of order.
func (t *dataOut) isSpoiled() bool { return t.spoiled }

// announced reports whether the initiator sends, or will send, data that needs no R2T.
func (t *dataOut) announced() bool { return t.unsolicited }

// sending reports whether the initiator is about to send data.
func (t *dataOut) sending() bool { return t.unsolicited || len(t.open) > 0 }

// fits reports whether the buffer has room for all data that the command needs.
func (t *dataOut) fits() bool { return t.buf != nil && t.buf.Len() >= int(t.want) }

// move moves the data to the buffer b.
func (t *dataOut) move(b *bufferpool.Buffer) {
	if t.buf != nil {
		copy(b.Bytes(), t.buf.Bytes()[:t.received])
		t.buf.Release()
	}
	t.buf = b
}

// r2ts returns the number of R2Ts that were sent.
func (t *dataOut) r2ts() uint32 { return uint32(t.r2tSN) }

// solicit returns the next R2T, without its LUN and task tag. ok is false if no more data is needed or the limit of
// most outstanding R2Ts is reached. t must have a buffer for all its data.
func (t *dataOut) solicit(most int, maxBurst uint32, tags *transferTags) (r pdu.R2T, ok bool) {
	t.asked = max(t.asked, t.received)
	if len(t.open) >= most || t.asked >= t.want {
		return pdu.R2T{}, false
	}
	n := min(t.want-t.asked, maxBurst)
	r = pdu.R2T{TTT: tags.next(), R2TSN: t.r2tSN, BufferOffset: t.asked, DesiredDataTransferLength: n}
	t.asked += n
	t.open = append(t.open, r2tSequence{ttt: r.TTT, end: t.asked})
	t.r2tSN = t.r2tSN.Next()
	return r, true
}

// abandon records the open sequences in tags, so that their data is recognized if it still arrives.
func (t *dataOut) abandon(tags *transferTags) {
	for _, s := range t.open {
		tags.abandon(s.ttt)
	}
}

// claim validates a Data-Out whose n bytes of data have not been read yet. first is the command's limit for unsolicited
// data. The data belongs at p.BufferOffset of buf, to which the caller gets a new reference. If buf is nil, the data
// should be discarded. An error is a protocol violation and fatal to the connection.
func (t *dataOut) claim(p *pdu.DataOut, n int, first uint32) (buf *bufferpool.Buffer, err error) {
	limit, sn, err := t.sequence(p.TTT, first)
	if err != nil {
		return nil, err
	}
	end := uint64(p.BufferOffset) + uint64(n)
	endsEarly := p.Final && end != limit && !p.TTT.IsReserved()
	switch {
	case end > limit:
		return nil, protocolError("Data-Out up to %d, beyond %d", end, limit)
	case t.spoiled:
	case !p.Final && end == limit:
		return nil, protocolError("Data-Out up to %d, the end of the sequence, without F", end)
	case p.DataSN != sn || p.BufferOffset != t.received || endsEarly:
		t.spoiled = true
	}
	if t.spoiled || n == 0 {
		return nil, nil
	}
	return t.buf.Retain(), nil
}

// sequence returns the limit of the sequence with tag ttt and its next DataSN.
func (t *dataOut) sequence(ttt pdu.TTT, first uint32) (limit uint64, sn pdu.DataSN, err error) {
	switch {
	case ttt.IsReserved() && t.unsolicited:
		return uint64(first), t.dataSN, nil
	case ttt.IsReserved():
		return 0, 0, protocolError("unsolicited Data-Out that the command did not announce")
	case len(t.open) == 0 || t.open[0].ttt != ttt:
		return 0, 0, protocolError("Data-Out with TTT %v, which is not the oldest R2T", ttt)
	}
	return uint64(t.open[0].end), t.open[0].dataSN, nil
}

// receive accounts for the n bytes of a Data-Out that were read after claim. It returns the number of bytes added to
// the transfer.
func (t *dataOut) receive(ttt pdu.TTT, final bool, n int) (gained int) {
	if !t.spoiled {
		gained = n
		t.received += uint32(n)
	}
	switch {
	case ttt.IsReserved() && final:
		t.unsolicited = false
		t.want = max(t.want, t.received)
	case ttt.IsReserved():
		t.dataSN = t.dataSN.Next()
	case final:
		t.open = append(t.open[:0], t.open[1:]...)
	default:
		t.open[0].dataSN = t.open[0].dataSN.Next()
	}
	return gained
}

// abandonedMax limits the abandoned transfers that transferTags remembers. The oldest is evicted first.
const abandonedMax = 1024

// transferTags assigns the Target Transfer Tags of a session. It remembers the solicited transfers of aborted commands,
// because the initiator may or may not still send their data (RFC 7143 sections 4.2.3.3 and 4.2.3.4). The task tag may
// have been reused by then, so such data is recognized by its Target Transfer Tag. The zero value is ready to use.
type transferTags struct {
	last      pdu.TTT
	abandoned map[pdu.TTT]struct{}
	order     []pdu.TTT // of abandoned, oldest first; may contain transfers that have ended
}

// next returns an unused tag.
func (t *transferTags) next() pdu.TTT {
	t.last++
	for t.last.IsReserved() || t.isAbandoned(t.last) {
		t.last++
	}
	return t.last
}

func (t *transferTags) abandon(ttt pdu.TTT) {
	if t.abandoned == nil {
		t.abandoned = make(map[pdu.TTT]struct{})
	}
	if len(t.order) >= abandonedMax {
		delete(t.abandoned, t.order[0])
		t.order = append(t.order[:0], t.order[1:]...)
	}
	t.abandoned[ttt] = struct{}{}
	t.order = append(t.order, ttt)
}

// late reports whether a Data-Out belongs to an aborted command. The final one of its sequence frees the tag.
func (t *transferTags) late(ttt pdu.TTT, final bool) bool {
	late := t.isAbandoned(ttt)
	if late && final {
		delete(t.abandoned, ttt)
	}
	return late
}

func (t *transferTags) isAbandoned(ttt pdu.TTT) bool {
	_, ok := t.abandoned[ttt]
	return ok
}

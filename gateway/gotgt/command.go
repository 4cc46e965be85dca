package gotgt

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/gostor/gotgt/pkg/api"
	"github.com/gostor/gotgt/pkg/scsi"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/volume"
)

var (
	errTimeout   = errors.New("the chunkservers have not responded in time")
	errShortData = errors.New("the command has less data than its CDB announces")
)

// Additional sense codes that gotgt has no names for (SPC-4 annex E).
const (
	ascSpaceAllocationFailed scsi.SCSISubError = 0x2707
	ascTimeout               scsi.SCSISubError = 0x2e02
)

// perform runs a command. It passes it to engine, unless gotgt 0.2.2 is known to get it wrong.
func (s *store) perform(engine api.CommandFunc, target int, cmd *api.SCSICommand) api.SAMStat {
	switch api.SCSICommandType(cmd.SCB[0]) {
	case api.WRITE_SAME, api.WRITE_SAME_16, api.FORMAT_UNIT: // gotgt acknowledges them, and writes nothing
		return scsi.SPCIllegalOp(target, cmd)
	case api.RESERVE, api.RELEASE, api.PERSISTENT_RESERVE_IN, api.PERSISTENT_RESERVE_OUT: // gotgt does not enforce them on I/O
		return scsi.SPCIllegalOp(target, cmd)
	case api.ORWRITE_16, api.ALLOW_MEDIUM_REMOVAL: // gotgt panics
		return scsi.SPCIllegalOp(target, cmd)
	case api.UNMAP:
		return s.unmap(cmd)
	case api.READ_6, api.READ_10, api.READ_12, api.READ_16, api.WRITE_6, api.WRITE_10, api.WRITE_12, api.WRITE_16,
		api.WRITE_VERIFY, api.WRITE_VERIFY_12, api.WRITE_VERIFY_16, api.VERIFY_10, api.VERIFY_12, api.VERIFY_16:
		return s.transfer(engine, target, cmd)
	}
	return engine(target, cmd)
}

// transfer runs a command that reads or writes. gotgt responds to a failed read with GOOD and zeroes, and to a failed
// write with BUSY, which hosts retry. So the command gets a copy of the logical unit, whose store records the error.
func (s *store) transfer(engine api.CommandFunc, target int, cmd *api.SCSICommand) api.SAMStat {
	// gotgt keeps the length in bytes in 32 bits. It would acknowledge a longer command after transferring only a part.
	if longTransferLength(cmd.SCB)<<s.blockShift > math.MaxUint32 {
		return checkCondition(cmd, scsi.ILLEGAL_REQUEST, scsi.ASC_INVALID_FIELD_IN_CDB)
	}

	own := &commandStore{store: s, cmd: cmd}
	unit := *cmd.Device
	unit.Storage = own
	cmd.Device = &unit

	status := engine(target, cmd)
	switch {
	case own.err != nil:
		return s.fail(cmd, own.err)
	case status.Stat == api.SAM_STAT_BUSY: // a miscompare or a short buffer; gotgt has built the sense data
		return api.SAMStatCheckCondition
	}
	return status
}

// longTransferLength returns the number of blocks in a CDB of 12 or 16 bytes. It returns 0 for the shorter CDBs, which
// cannot name more than 65,535 blocks.
func longTransferLength(cdb []byte) uint64 {
	switch api.SCSICommandType(cdb[0]) {
	case api.READ_12, api.WRITE_12, api.WRITE_VERIFY_12, api.VERIFY_12:
		return uint64(binary.BigEndian.Uint32(cdb[6:]))
	case api.READ_16, api.WRITE_16, api.WRITE_VERIFY_16, api.VERIFY_16:
		return uint64(binary.BigEndian.Uint32(cdb[10:]))
	}
	return 0
}

// commandStore is the store of one command.
type commandStore struct {
	*store
	cmd *api.SCSICommand
	// err is the result of the last operation. gotgt starts none after a failed one.
	err error
}

// Read implements api.BackingStore.
func (c *commandStore) Read(offset, length int64) ([]byte, error) {
	data, err := c.store.Read(offset, length)
	c.err = err
	return data, err
}

// Write writes only the blocks that the CDB names. gotgt passes all data that the initiator has sent.
func (c *commandStore) Write(data []byte, offset int64) error {
	if len(data) < int(c.cmd.TL) {
		c.err = errShortData
	} else {
		c.err = c.store.Write(data[:c.cmd.TL], offset)
	}
	return c.err
}

// The layout of UNMAP (SBC-3 5.28).
const (
	unmapAnchor           = 0x01
	unmapHeaderLength     = 8
	unmapDescriptorLength = 16
)

// unmap implements UNMAP. gotgt's own checks no range, and truncates lengths of 4 GiB or more.
func (s *store) unmap(cmd *api.SCSICommand) api.SAMStat {
	if cmd.SCB[1]&unmapAnchor != 0 {
		return checkCondition(cmd, scsi.ILLEGAL_REQUEST, scsi.ASC_INVALID_FIELD_IN_CDB)
	}
	listLength := int(binary.BigEndian.Uint16(cmd.SCB[7:]))
	if listLength == 0 {
		return api.SAMStatGood
	}
	if listLength < unmapHeaderLength || cmd.OutSDBBuffer == nil || len(cmd.OutSDBBuffer.Buffer) < listLength {
		return checkCondition(cmd, scsi.ILLEGAL_REQUEST, scsi.ASC_PARAMETER_LIST_LENGTH_ERR)
	}
	list := cmd.OutSDBBuffer.Buffer
	end := min(listLength, unmapHeaderLength+int(binary.BigEndian.Uint16(list[2:])))

	capacity := s.size >> s.blockShift
	var extents []extent
	for at := unmapHeaderLength; at+unmapDescriptorLength <= end; at += unmapDescriptorLength {
		lba := binary.BigEndian.Uint64(list[at:])
		blocks := uint64(binary.BigEndian.Uint32(list[at+8:]))
		if lba > capacity || blocks > capacity-lba {
			return checkCondition(cmd, scsi.ILLEGAL_REQUEST, scsi.ASC_LBA_OUT_OF_RANGE)
		}
		extents = append(extents, extent{offset: int64(lba << s.blockShift), length: int64(blocks << s.blockShift)})
	}
	if err := s.discard(extents); err != nil {
		return s.fail(cmd, err)
	}
	return api.SAMStatGood
}

// fail ends a command with the sense data for an error of the store.
func (s *store) fail(cmd *api.SCSICommand, err error) api.SAMStat {
	s.log.Warn("a command failed", zap.Uint8("opcode", cmd.SCB[0]), zap.Error(err))
	switch {
	case errors.Is(err, errShortData):
		return checkCondition(cmd, scsi.ILLEGAL_REQUEST, scsi.ASC_INVALID_FIELD_IN_CDB)
	case errors.Is(err, volume.ErrAccessRevoked), errors.Is(err, volume.ErrStaleEpoch):
		return checkCondition(cmd, scsi.ILLEGAL_REQUEST, scsi.ASC_LUN_NOT_SUPPORTED)
	case errors.Is(err, volume.ErrNoSpace):
		return checkCondition(cmd, scsi.DATA_PROTECT, ascSpaceAllocationFailed)
	case errors.Is(err, volume.ErrMedium):
		return checkCondition(cmd, scsi.MEDIUM_ERROR, scsi.ASC_READ_ERROR)
	case errors.Is(err, errTimeout):
		return checkCondition(cmd, scsi.ABORTED_COMMAND, ascTimeout)
	}
	return checkCondition(cmd, scsi.HARDWARE_ERROR, scsi.ASC_INTERNAL_TGT_FAILURE)
}

func checkCondition(cmd *api.SCSICommand, key byte, code scsi.SCSISubError) api.SAMStat {
	scsi.BuildSenseData(cmd, key, code)
	return api.SAMStatCheckCondition
}

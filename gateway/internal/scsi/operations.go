package scsi

// Operation codes that are used outside the table.
const (
	opRequestSense = 0x03
	opInquiry      = 0x12
	opReportLUNs   = 0xA0
)

// Recommended command timeouts, seconds.
const (
	timeoutShort = 10 // served from memory
	timeoutStore = 60 // waits for the replicas
)

// Bits of CDB byte 1 that are ignored; see operation.ignored.
const (
	oldLUN  = 0xE0 // the LOGICAL UNIT NUMBER of SCSI-2
	oldRead = 0x06 // RARC and FUA_NV
	oldFUA  = 0x02 // FUA_NV
)

// Values of the usage data: a supported field is all ones, an unsupported one 0.
const (
	lba  = 0xFF
	len2 = 0xFF
	len4 = 0xFF
)

// allOperations is the table of every supported command. It is immutable.
var allOperations = newOperationList([]operation{
	// 6-byte CDBs
	{"TEST UNIT READY", []byte{0x00, 0, 0, 0, 0, 0}, false, oldLUN, 0, timeoutShort, testUnitReady},
	{"REQUEST SENSE", []byte{0x03, 0x01, 0, 0, 0xFF, 0}, false, oldLUN, dataIn | ignoreUA, timeoutShort, requestSense},
	{"REASSIGN BLOCKS", []byte{0x07, 0x03, 0, 0, 0, 0}, false, 0, dataOut, timeoutShort, reassignBlocks},
	{"READ(6)", []byte{0x08, 0x1F, 0xFF, 0xFF, 0xFF, 0}, false, oldLUN, blocking | dataIn | repeatable, timeoutStore, read6},
	{"WRITE(6)", []byte{0x0A, 0x1F, 0xFF, 0xFF, 0xFF, 0}, false, oldLUN, blocking | writes | dataOut | repeatable, timeoutStore, write6},
	{"INQUIRY", []byte{0x12, 0x01, 0xFF, 0xFF, 0xFF, 0}, false, oldLUN, dataIn | ignoreUA, timeoutShort, inquiry},
	{"MODE SELECT(6)", []byte{0x15, 0x11, 0, 0, 0xFF, 0}, false, oldLUN, blocking | reserves | dataOut, timeoutStore, modeSelect6},
	{"MODE SENSE(6)", []byte{0x1A, 0x08, 0xFF, 0xFF, 0xFF, 0}, false, oldLUN, dataIn, timeoutShort, modeSense6},
	{"RESERVE(6)", []byte{0x16, 0, 0, 0, 0, 0}, false, oldLUN, blocking | reserves, timeoutShort, reserveUnit},
	{"RELEASE(6)", []byte{0x17, 0, 0, 0, 0, 0}, false, oldLUN, blocking | reserves, timeoutShort, releaseUnit},
	{"START STOP UNIT", []byte{0x1B, 0x01, 0, 0x0F, 0xF5, 0}, false, oldLUN, 0, timeoutShort, startStopUnit},
	{"SEND DIAGNOSTIC", []byte{0x1D, 0x17, 0, 0, 0, 0}, false, 0, 0, timeoutShort, sendDiagnostic},

	// 10-byte CDBs
	{"READ CAPACITY(10)", usage10(0x25, 0, 0, 0, 0), false, oldLUN, dataIn, timeoutShort, readCapacity10},
	{"READ(10)", usage10(0x28, 0x18, lba, 0x3F, len2), false, oldRead, blocking | dataIn | repeatable, timeoutStore, read10},
	{"WRITE(10)", usage10(0x2A, 0x18, lba, 0x3F, len2), false, oldFUA, blocking | writes | dataOut | repeatable, timeoutStore, write10},
	{"WRITE AND VERIFY(10)", usage10(0x2E, 0x16, lba, 0x3F, len2), false, 0, blocking | writes | dataOut, timeoutStore, writeAndVerify10},
	{"VERIFY(10)", usage10(0x2F, 0x16, lba, 0x3F, len2), false, 0, blocking | dataOut, timeoutStore, verify10},
	{"PRE-FETCH(10)", usage10(0x34, 0x02, lba, 0x3F, len2), false, 0, 0, timeoutShort, preFetch10},
	{"SYNCHRONIZE CACHE(10)", usage10(0x35, 0x06, lba, 0x3F, len2), false, 0, 0, timeoutShort, synchronizeCache10},
	{"READ DEFECT DATA(10)", []byte{0x37, 0, 0x1F, 0, 0, 0, 0, 0xFF, 0xFF, 0}, false, oldLUN, dataIn, timeoutShort, readDefectData10},
	{"WRITE SAME(10)", usage10(0x41, 0x08, lba, 0x3F, len2), false, 0, blocking | writes | dataOut, timeoutStore, writeSame10},
	{"UNMAP", usage10(0x42, 0, 0, 0x3F, len2), false, 0, blocking | writes | dataOut, timeoutStore, unmap},
	{"LOG SENSE", []byte{0x4D, 0, 0xFF, 0xFF, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0}, false, oldLUN, blocking | dataIn | whileErased, timeoutShort, logSense},
	{"MODE SELECT(10)", usage10(0x55, 0x11, 0, 0, len2), false, oldLUN, blocking | reserves | dataOut, timeoutStore, modeSelect10},
	{"MODE SENSE(10)", []byte{0x5A, 0x18, 0xFF, 0xFF, 0, 0, 0, 0xFF, 0xFF, 0}, false, oldLUN, dataIn, timeoutShort, modeSense10},

	{"RESERVE(10)", []byte{0x56, 0, 0, 0, 0, 0, 0, 0, 0, 0}, false, oldLUN, blocking | reserves, timeoutShort, reserveUnit},
	{"RELEASE(10)", []byte{0x57, 0, 0, 0, 0, 0, 0, 0, 0, 0}, false, oldLUN, blocking | reserves, timeoutShort, releaseUnit},
	{"PERSISTENT RESERVE IN, READ KEYS", usageReserve(0x5E, 0, 0, 0), true, 0, blocking | dataIn, timeoutStore, readKeys},
	{"PERSISTENT RESERVE IN, READ RESERVATION", usageReserve(0x5E, 1, 0, 0), true, 0, blocking | dataIn, timeoutStore, readReservation},
	{"PERSISTENT RESERVE IN, REPORT CAPABILITIES", usageReserve(0x5E, 2, 0, 0), true, 0, blocking | dataIn, timeoutStore, reportCapabilities},
	{"PERSISTENT RESERVE IN, READ FULL STATUS", usageReserve(0x5E, 3, 0, 0), true, 0, blocking | dataIn, timeoutStore, readFullStatus},
	{"PERSISTENT RESERVE OUT, REGISTER", usageReserve(0x5F, 0, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, RESERVE", usageReserve(0x5F, 1, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, RELEASE", usageReserve(0x5F, 2, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, CLEAR", usageReserve(0x5F, 3, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, PREEMPT", usageReserve(0x5F, 4, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, PREEMPT AND ABORT", usageReserve(0x5F, 5, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, REGISTER AND IGNORE EXISTING KEY", usageReserve(0x5F, 6, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},
	{"PERSISTENT RESERVE OUT, REGISTER AND MOVE", usageReserve(0x5F, 7, 0xFF, len4), true, 0, blocking | reserves | dataOut, timeoutStore, persistentReserveOut},

	// 16-byte CDBs
	{"EXTENDED COPY(LID1)", usageCopy(0x83, 0x00, 0, 0, 0), true, 0, blocking | copies | dataOut, timeoutStore, extendedCopy},
	{"POPULATE TOKEN", usageCopy(0x83, 0x10, 0, 0xFF, 0x3F), true, 0, blocking | dataOut, timeoutStore, populateToken},
	{"WRITE USING TOKEN", usageCopy(0x83, 0x11, 0, 0xFF, 0x3F), true, 0, blocking | writes | dataOut, timeoutStore, writeUsingToken},
	{"RECEIVE COPY STATUS(LID1)", usageCopy(0x84, 0x00, 0xFF, 0, 0), true, 0, dataIn, timeoutShort, receiveCopyStatus},
	{"RECEIVE COPY OPERATING PARAMETERS", usageCopy(0x84, 0x03, 0xFF, 0, 0), true, 0, dataIn, timeoutShort, receiveCopyParameters},
	{"RECEIVE COPY FAILURE DETAILS(LID1)", usageCopy(0x84, 0x04, 0xFF, 0, 0), true, 0, dataIn, timeoutShort, receiveCopyFailure},
	{"RECEIVE ROD TOKEN INFORMATION", []byte{0x84, 0x07, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0}, true, 0, dataIn, timeoutShort, receiveRODTokenInformation},
	{"READ(16)", usage16(0x88, 0x18, lba, len4, 0x3F), false, oldRead, blocking | dataIn | repeatable, timeoutStore, read16},
	{"COMPARE AND WRITE", []byte{0x89, 0x18, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0xFF, 0x3F, 0}, false, oldFUA, blocking | writes | dataOut, timeoutStore, compareAndWrite},
	{"WRITE(16)", usage16(0x8A, 0x18, lba, len4, 0x3F), false, oldFUA, blocking | writes | dataOut | repeatable, timeoutStore, write16},
	{"ORWRITE(16)", usage16(0x8B, 0x18, lba, len4, 0x3F), false, oldFUA, blocking | writes | dataOut, timeoutStore, orwrite16},
	{"WRITE AND VERIFY(16)", usage16(0x8E, 0x16, lba, len4, 0x3F), false, 0, blocking | writes | dataOut, timeoutStore, writeAndVerify16},
	{"VERIFY(16)", usage16(0x8F, 0x16, lba, len4, 0x3F), false, 0, blocking | dataOut, timeoutStore, verify16},
	{"PRE-FETCH(16)", usage16(0x90, 0x02, lba, len4, 0x3F), false, 0, 0, timeoutShort, preFetch16},
	{"SYNCHRONIZE CACHE(16)", usage16(0x91, 0x06, lba, len4, 0x3F), false, 0, 0, timeoutShort, synchronizeCache16},
	{"WRITE SAME(16)", usage16(0x93, 0x09, lba, len4, 0x3F), false, 0, blocking | writes | dataOut, timeoutStore, writeSame16},
	{"WRITE ATOMIC(16)", []byte{0x9C, 0x18, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0xFF, 0xFF, 0x3F, 0}, false, 0, blocking | writes | dataOut, timeoutStore, writeAtomic16},
	{"READ CAPACITY(16)", usage16(0x9E, 0x10, 0, len4, 0), true, 0, dataIn, timeoutShort, readCapacity16},
	{"GET LBA STATUS", usage16(0x9E, 0x12, lba, len4, 0), true, 0, blocking | dataIn, timeoutStore, getLBAStatus},

	// 12-byte CDBs
	{"REPORT LUNS", []byte{0xA0, 0, 0xFF, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0}, false, oldLUN, dataIn | ignoreUA, timeoutShort, reportLUNs},
	{"REPORT TARGET PORT GROUPS", []byte{0xA3, 0xEA, 0, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0}, true, 0, dataIn | whileErased, timeoutShort, reportTargetPortGroups},
	{"REPORT SUPPORTED OPERATION CODES", []byte{0xA3, 0x0C, 0x87, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0}, true, 0, dataIn | whileErased, timeoutShort, reportSupportedOperationCodes},
	{"REPORT SUPPORTED TASK MANAGEMENT FUNCTIONS", []byte{0xA3, 0x0D, 0x80, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0}, true, 0, dataIn | whileErased, timeoutShort, reportSupportedTaskManagementFunctions},
	{"READ(12)", usage12(0xA8, 0x18), false, oldRead, blocking | dataIn | repeatable, timeoutStore, read12},
	{"WRITE(12)", usage12(0xAA, 0x18), false, oldFUA, blocking | writes | dataOut | repeatable, timeoutStore, write12},
	{"WRITE AND VERIFY(12)", usage12(0xAE, 0x16), false, 0, blocking | writes | dataOut, timeoutStore, writeAndVerify12},
	{"READ DEFECT DATA(12)", []byte{0xB7, 0x1F, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0}, false, 0, dataIn, timeoutShort, readDefectData12},
	{"VERIFY(12)", usage12(0xAF, 0x16), false, 0, blocking | dataOut, timeoutStore, verify12},
})

// CDB usage data for the common CDB layouts. The parameter for a field is the value of each of its bytes: 0xFF if
// the field is supported, 0 if it has to be zero.

// usage10 is the usage data of OPCODE, byte 1, LBA(4), GROUP NUMBER, LENGTH(2), CONTROL.
func usage10(opcode, options, lba, group, length byte) []byte {
	return []byte{opcode, options, lba, lba, lba, lba, group, length, length, 0}
}

// usageReserve is the usage data of OPCODE, SERVICE ACTION, SCOPE and TYPE, 0(2), LENGTH(4, or its low 2), CONTROL.
func usageReserve(opcode, action, scopeType, length byte) []byte {
	return []byte{opcode, action, scopeType, 0, 0, length, length, 0xFF, 0xFF, 0}
}

// usageCopy is the usage data of OPCODE, SERVICE ACTION, LIST IDENTIFIER, reserved(3), LIST IDENTIFIER(4), LENGTH(4), GROUP
// NUMBER, CONTROL; the list identifier is in one of the two places.
func usageCopy(opcode, action, list1, list4, group byte) []byte {
	return []byte{
		opcode, action, list1, 0, 0, 0, list4, list4, list4, list4,
		0xFF, 0xFF, 0xFF, 0xFF, group, 0,
	}
}

// usage12 is the usage data of OPCODE, byte 1, LBA(4), LENGTH(4), GROUP NUMBER, CONTROL.
func usage12(opcode, options byte) []byte {
	return []byte{opcode, options, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0x3F, 0}
}

// usage16 is the usage data of OPCODE, byte 1, LBA(8), LENGTH(4), GROUP NUMBER, CONTROL.
func usage16(opcode, options, lba, length, group byte) []byte {
	return []byte{
		opcode, options, lba, lba, lba, lba, lba, lba, lba, lba,
		length, length, length, length, group, 0,
	}
}

#include "go_asm.h"
#include "textflag.h"

// func hasSSE42() bool
TEXT ·hasSSE42(SB), NOSPLIT, $0-1
	MOVL  $1, AX
	XORL  CX, CX
	CPUID
	BTL   $20, CX
	SETCS ret+0(FP)
	RET

// func crcGroup(blocks *[groupBlocks * BlockSize]byte, crcs *[groupBlocks]uint32)
TEXT ·crcGroup(SB), NOSPLIT, $0-16
	MOVQ blocks+0(FP), SI
	LEAQ const_BlockSize(SI), DI // the end of the first block
	MOVL $-1, AX
	MOVL $-1, BX
	MOVL $-1, CX
	MOVL $-1, DX
	MOVL $-1, R8
	MOVL $-1, R9
	MOVL $-1, R10
	MOVL $-1, R11

word:
	CRC32Q (0*const_BlockSize)(SI), AX
	CRC32Q (1*const_BlockSize)(SI), BX
	CRC32Q (2*const_BlockSize)(SI), CX
	CRC32Q (3*const_BlockSize)(SI), DX
	CRC32Q (4*const_BlockSize)(SI), R8
	CRC32Q (5*const_BlockSize)(SI), R9
	CRC32Q (6*const_BlockSize)(SI), R10
	CRC32Q (7*const_BlockSize)(SI), R11
	ADDQ   $8, SI
	CMPQ   SI, DI
	JNE    word

	MOVQ crcs+8(FP), DI
	NOTL AX
	MOVL AX, 0(DI)
	NOTL BX
	MOVL BX, 4(DI)
	NOTL CX
	MOVL CX, 8(DI)
	NOTL DX
	MOVL DX, 12(DI)
	NOTL R8
	MOVL R8, 16(DI)
	NOTL R9
	MOVL R9, 20(DI)
	NOTL R10
	MOVL R10, 24(DI)
	NOTL R11
	MOVL R11, 28(DI)
	RET

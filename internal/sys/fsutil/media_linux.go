package fsutil

import "syscall"

// MediaErrors lists the errors with which a read reports damage.
//
// The page cache turns every failure of a device into EIO, but a direct read returns the block layer's status (blk_errors
// in block/blk-core.c). The statuses that are left out concern the path to the device (ETIMEDOUT, ETIME, ENOLINK, ENODEV,
// EBADE), its resources or the request. They would make all files of an intact volume count as damaged.
var MediaErrors = []error{
	syscall.EIO,
	syscall.ENODATA,   // BLK_STS_MEDIUM: a bad sector
	syscall.EREMOTEIO, // BLK_STS_TARGET: a permanent error of the device
	syscall.EILSEQ,    // BLK_STS_PROTECTION: a wrong checksum in the device or in dm-integrity
	syscall.EBADMSG,   // EFSBADCRC: a wrong checksum in the file system
	syscall.EUCLEAN,   // EFSCORRUPTED: invalid metadata, such as the file's extents
}

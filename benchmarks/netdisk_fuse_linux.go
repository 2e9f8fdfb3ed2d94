package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// delayedImage is a disk image in memory whose requests take time. Like a network volume, it serves many of them at once.
type delayedImage struct {
	fs.Inode
	memory *os.File

	mu struct {
		sync.Mutex
		profile  diskProfile
		nextRead time.Time // the earliest start of a read under profile.readsPerSecond
	}
}

// serveImage mounts a file system with one delayedImage at dir. It applies each diskProfile that arrives as a line on the
// standard input, confirms it with an empty line, and unmounts when that input ends.
func serveImage(dir string) error {
	fd, err := unix.MemfdCreate("netdisk", 0)
	if err != nil {
		return err
	}
	image, root := &delayedImage{memory: os.NewFile(uintptr(fd), "netdisk")}, new(fs.Inode)
	if err := image.memory.Truncate(netDiskSize); err != nil {
		return err
	}
	options := &fs.Options{AttrTimeout: new(time.Hour), OnAdd: func(ctx context.Context) {
		root.AddChild(imageName, root.NewPersistentInode(ctx, image, fs.StableAttr{}), false)
	}}
	options.DirectMount, options.DisableXAttrs = true, true
	options.MaxWrite, options.MaxBackground, options.ExtraCapabilities = maxDeviceRequest, 256, fuse.CAP_ASYNC_DIO
	mounted, err := fs.Mount(dir, root, options)
	if err != nil {
		return err
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println() {
		image.mu.Lock()
		_, err = fmt.Sscan(lines.Text(), &image.mu.profile.delayMicros, &image.mu.profile.readsPerSecond)
		image.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return mounted.Unmount()
}

// wait blocks for the duration of a request.
func (d *delayedImage) wait(isRead bool) {
	d.mu.Lock()
	delay := time.Duration(d.mu.profile.delayMicros) * time.Microsecond
	if limit := d.mu.profile.readsPerSecond; isRead && limit > 0 {
		queued := max(time.Until(d.mu.nextRead), 0)
		d.mu.nextRead = time.Now().Add(queued + time.Second/time.Duration(limit))
		delay += queued
	}
	d.mu.Unlock()
	time.Sleep(delay)
}

// Getattr implements fs.NodeGetattrer.
func (d *delayedImage) Getattr(_ context.Context, _ fs.FileHandle, attributes *fuse.AttrOut) syscall.Errno {
	attributes.Size, attributes.Mode = netDiskSize, 0o600
	return fs.OK
}

// Open implements fs.NodeOpener. The image has no page cache of its own.
func (d *delayedImage) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_PARALLEL_DIRECT_WRITES | fuse.FOPEN_DIRECT_IO, fs.OK
}

// Read implements fs.NodeReader.
func (d *delayedImage) Read(_ context.Context, _ fs.FileHandle, dst []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	d.wait(true)
	n, err := unix.Pread(int(d.memory.Fd()), dst, offset)
	return fuse.ReadResultData(dst[:max(n, 0)]), fs.ToErrno(err)
}

// Write implements fs.NodeWriter.
func (d *delayedImage) Write(_ context.Context, _ fs.FileHandle, src []byte, offset int64) (uint32, syscall.Errno) {
	d.wait(false)
	n, err := d.memory.WriteAt(src, offset)
	return uint32(n), fs.ToErrno(err)
}

// Fsync implements fs.NodeFsyncer. A network volume has no volatile cache to flush.
func (d *delayedImage) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return fs.OK }

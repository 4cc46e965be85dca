package vfs

// The tests also run on package vfstest, which imports this one. So they are external, and reach these names from here.

const (
	AIOContextsMax = aioContextsMax
	AIODepth       = aioDepth
	DeviceQueueMin = deviceQueueMin
)

var (
	CachedPages   = cachedPages
	KernelRelease = kernelRelease
	NoCachestat   = &noCachestat
	NoWaitReads   = noWaitReads
	Pages         = pages
	ResidentPages = residentPages
)

// OSFile is a file of OS.
type OSFile = osFile

func (f *osFile) Fd() uintptr { return f.f.Fd() }

func (f *osFile) HasDsync() bool { return f.dsync }

// TakeAIOContexts leaves no context for others until release is called.
func TakeAIOContexts() (release func()) {
	c := aioContexts.get()
	if c == nil {
		return func() {}
	}
	rest := TakeAIOContexts()
	return func() {
		rest()
		aioContexts.put(c)
	}
}

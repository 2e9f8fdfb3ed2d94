// Package lock provides the mutexes of the whole project, and checks the order in which they are acquired.
//
//	Leaf                  a mutex whose holder acquires no other lock; most mutexes are leaves
//	Shared                a leaf in a package-level variable, shared by all servers in a process; its holder never sleeps
//	Mutex[C], RWMutex[C]  a mutex that is held while others are acquired; its class C is a type declared for that purpose
//	Order                 a package's list of classes; the holder of one may acquire only later classes, and leaves
//
// In ordinary builds these types are aliases of those in package sync, and add no cost. With the build tag lockorder, every
// acquisition is checked, whether or not the lock is contended. The process prints a report and exits if
//
//   - a goroutine acquires a lock against its package's order, or any lock while it holds a leaf;
//   - the orders in which classes of different packages are acquired form a cycle of any length;
//   - a goroutine acquires a class that it already holds, even for reading, since the second read lock could queue behind a writer
//     that waits for the first;
//   - a class is not listed in any Order, or a goroutine releases a lock that it does not hold.
//
// In the checked build, Simulate lets simulated time advance while goroutines wait for a lock.
//
// TryLock never blocks, so it is not checked, but the locks acquired after it are. Locks inside libraries are not tracked.
package lock

// ExitStatus is the status with which a process of the checked build exits after it has reported a violation.
const ExitStatus = 67

// Tracks when the user last did something. Only that keeps a session alive, and polling does not.

let lastUse = Date.now()

// noteUse is also called by long jobs that the user has started.
export const noteUse = () => { lastUse = Date.now() }

export const idleMillis = () => Math.max(Date.now() - lastUse, 0)

for (const event of ["pointerdown", "keydown", "wheel"]) addEventListener(event, noteUse, {capture: true, passive: true})

// Logging in and out, and the end of a session. A session ends in the tab first, so that it needs no network.
import {idleMillis, noteUse} from "./activity.js"
import {call, takeKey} from "./api.js"
import {share, shared} from "./shared.js"
import {forgetShell} from "./shell.js"

const tickMillis = 2000
const ticksPerHeartbeat = 5

let generation = 0 // incremented by logIn and logOut, which makes the responses to earlier requests obsolete
let resume         // the user's place in the expired session: {view, hash, db}
const abandonedKeys = new Set() // of sessions that have ended here, and that the server may still have

// endSession removes all data from the tab.
function endSession() {
  if (shared.me) {
    const [view] = /^#?\w*/.exec(location.hash)
    resume = {view, hash: location.hash, db: shared.db}
    history.replaceState(null, "", location.pathname + view) // the rest may have the name of a key
    share({expiredUser: shared.me.user})
  }
  forgetShell()
  share({me: null, changes: false})
}

// abandonSession ends a session that the server may consider valid.
function abandonSession() {
  generation++
  abandonedKeys.add(takeKey())
  endSession()
  reportLogouts()
}

function reportLogouts() {
  for (const key of abandonedKeys) {
    abandonedKeys.delete(key)
    call("POST", "/console/api/logout", {}, key).catch(error => {
      if (!error.status || error.status >= 500) abandonedKeys.add(key)
    })
  }
}

function enter(me) {
  if (!shared.me) {
    const resumes = me.user === shared.expiredUser
    if (resumes && location.hash === resume.view) history.replaceState(null, "", location.pathname + resume.hash)
    shared.db = resumes ? resume.db : me.db
    noteUse()
  }
  share({me, door: "open", refusal: null, gone: false, left: false, expiredUser: null, round: shared.round + 1})
}

// arrive determines who is logged in. If the default user has no password, it logs in automatically.
export async function arrive() {
  const begun = generation
  const identify = () => call("GET", "/console/api/me").then(me => ({me}), error => ({error}))
  let {me, error} = await identify()
  if (begun === generation && error?.status === 401) {
    endSession()
    if (!shared.left && (shared.expiredUser ?? "default") === "default") {
      ({me, error} = await call("POST", "/console/api/login", {user: "default", password: ""}).then(identify, error => ({error})))
    }
  }
  if (begun !== generation) return
  if (me) return enter(me)
  if (!error.status || error.status >= 500) return share({gone: true}) // retried until the server is back
  endSession()
  share({door: "closed", gone: false, refusal: error.status === 401 ? null : error})
}

export async function logIn(user, password) {
  await call("POST", "/console/api/login", {user, password})
  generation++
  await arrive()
}

export function logOut() {
  abandonSession()
  share({door: "closed", left: true, expiredUser: null})
}

let ticks = 0

// tick ends an idle session, and reconnects. The heartbeat tells the server of input in views that send no requests, and lets them
// notice the end of their session.
function tick() {
  reportLogouts()
  if (shared.me && idleMillis() > shared.me.idleTimeout) {
    abandonSession()
    share({door: "tried"})
  } else if (shared.gone) {
    arrive()
  } else if (shared.me && ++ticks % ticksPerHeartbeat === 0) {
    call("GET", "/console/api/me").catch(error => error.status === 401 && arrive())
  }
}

setInterval(tick, tickMillis)

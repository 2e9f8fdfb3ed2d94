// The page's frame, login and routing.
import {call, reason} from "./api.js"
import {html, render, useEffect, useRef, useState} from "./dom.js"
import {share, shared, useShared} from "./shared.js"
import {Backups} from "./backups.js"
import {Clients} from "./clients.js"
import {Cluster} from "./cluster.js"
import {Commands} from "./commands.js"
import {Feeds} from "./feeds.js"
import {Keys} from "./keys.js"
import {Locks} from "./locks.js"
import {Memory} from "./memory.js"
import {Overview} from "./overview.js"
import {Search} from "./search.js"
import {forgetShell, Shell} from "./shell.js"
import {Users} from "./users.js"

const views = {
  overview: ["Overview", Overview],
  cluster: ["Cluster", Cluster],
  keys: ["Keys", Keys],
  search: ["Search", Search],
  feeds: ["Feeds", Feeds],
  memory: ["Memory", Memory],
  commands: ["Commands", Commands],
  clients: ["Clients", Clients],
  locks: ["Locks", Locks],
  users: ["Users", Users],
  backups: ["Backups", Backups],
  shell: ["Command line", Shell],
}

// endSession drops what the next user of the tab must not get.
function endSession() {
  forgetShell()
  share({changes: false, ended: shared.ended + 1})
}

// arrive determines who is logged in. If the default user has no password, it logs in automatically.
async function arrive() {
  const enter = async () => {
    const me = await call("GET", "/console/api/me")
    share({me, door: "open", refusal: null, gone: false, left: false, round: shared.round + 1})
  }
  try {
    return await enter()
  } catch (error) {
    if (!error.status) return // the server is unreachable: retried when it is back
    if (error.status !== 401) return share({door: "closed", gone: false, refusal: error})
  }
  endSession()
  const other = shared.me && shared.me.user !== "default"
  try {
    if (shared.left || other) return share({door: "closed", gone: false})
    await call("POST", "/console/api/login", {user: "default", password: ""})
    await enter()
  } catch (error) {
    if (error.status) share({door: "closed", gone: false, refusal: error.status === 401 ? null : error})
  }
}

function Login() {
  const {me, refusal} = useShared()
  const [error, fail] = useState(refusal)
  const [busy, work] = useState(false)
  const login = async event => {
    event.preventDefault()
    const form = new FormData(event.target)
    work(true)
    try {
      const {user} = await call("POST", "/console/api/login", {user: form.get("user"), password: form.get("password")})
      if (me && me.user !== user) share({me: null}) // discard the previous user's data
      await arrive()
    } catch (e) {
      fail(e)
      work(false)
    }
  }
  return html`<div class=${me ? "login over" : "login"}><form onSubmit=${login} aria-label="Log in">
      <h1>Larder</h1>
      ${me && html`<p>Your session has expired. Log in again to continue where you were.</p>`}
      <label>User <input name="user" defaultValue=${me?.user ?? "default"} autocomplete="username" autocapitalize="off"
        spellcheck=${false} required /></label>
      <label>Password <input name="password" type="password" autocomplete="current-password" autofocus /></label>
      <button class="main" disabled=${busy}>Log in</button>
      ${error && html`<p class="fault" role="alert">${reason(error)}</p>`}
    </form></div>`
}

// useRoute returns the URL fragment split at its slashes. A key's fragment also selects the database.
function useRoute() {
  const read = () => {
    const path = location.hash.slice(1).split("/")
    if (path[0] === "keys" && /^\d+$/.test(path[1] ?? "")) shared.db = Number(path[1])
    return path
  }
  const [route, set] = useState(read)
  useEffect(() => {
    const turn = () => set(read())
    addEventListener("hashchange", turn)
    return () => removeEventListener("hashchange", turn)
  }, [])
  return route
}

function Top({view}) {
  const {me, changes} = useShared()
  const leave = async () => {
    share({left: true})
    endSession()
    try {
      await call("POST", "/console/api/logout", {})
    } finally {
      share({me: null, door: "closed"})
    }
  }
  return html`<header class=${changes ? "changes" : ""}>
    <div class="bar">
      <strong>Larder</strong>
      <span class="who">${me.user} on ${me.address}<span class="release"> · ${me.release}</span></span>
      <label class="switch"><input type="checkbox" role="switch" checked=${changes}
        onChange=${e => share({changes: e.target.checked})} /> Changes are ${changes ? "on" : "off"}</label>
      <button type="button" onClick=${leave}>Log out</button>
    </div>
    <nav aria-label="Views">${Object.entries(views).map(([id, [title]]) =>
      html`<a href=${"#" + id} aria-current=${id === view ? "page" : undefined}>${title}</a>`)}</nav>
  </header>`
}

function Page() {
  const {me, door, gone, ended} = useShared()
  const [named, ...path] = useRoute()
  const view = views[named] ? named : "overview"
  const [title, View] = views[view]
  const head = useRef(null), last = useRef(view)
  useEffect(() => {
    document.title = `${title} · Larder`
    if (last.current !== view) head.current?.focus()
    last.current = view
  }, [view])
  useEffect(() => { if (door === "tried") arrive() }, [door])
  return html`
    ${gone && html`<p class="gone" role="alert">The server is not responding. The page will reconnect automatically.</p>`}
    ${door === "closed" && html`<${Login} />`}
    ${!me && door === "tried" && !gone && html`<p class="quiet" role="status">Loading…</p>`}
    ${me && html`<div class="page" inert=${door === "closed"} key=${me.user}><${Top} view=${view} />
      <main><h1 tabindex="-1" ref=${head}>${title}</h1><${View} path=${path} key=${view === "shell" ? ended : view} /></main></div>`}`
}

setInterval(() => { if (shared.gone) arrive() }, 2000)
render(html`<${Page} />`, document.body)

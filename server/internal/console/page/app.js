// The page's frame, login and routing.
import {reason} from "./api.js"
import {html, render, useEffect, useRef, useState} from "./dom.js"
import {share, shared, useShared} from "./shared.js"
import {Backups} from "./backups.js"
import {Clients} from "./clients.js"
import {Cluster} from "./cluster.js"
import {Commands} from "./commands.js"
import {Feeds} from "./feeds.js"
import {isDatabase, Keys} from "./keys.js"
import {Locks} from "./locks.js"
import {Memory} from "./memory.js"
import {Overview} from "./overview.js"
import {Search} from "./search.js"
import {arrive, logIn, logOut} from "./session.js"
import {Shell} from "./shell.js"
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

function Login() {
  const {expiredUser, refusal} = useShared()
  const [error, fail] = useState(refusal)
  const [busy, work] = useState(false)
  const login = async event => {
    event.preventDefault()
    const form = new FormData(event.target)
    work(true)
    await logIn(form.get("user"), form.get("password")).catch(fail)
    work(false)
  }
  return html`<div class="login"><form onSubmit=${login} aria-label="Log in">
      <h1>Larder</h1>
      ${expiredUser !== null && html`<p>Your session has expired. Log in again to continue where you were.</p>`}
      <label>User <input name="user" defaultValue=${expiredUser || "default"} autocomplete="username" autocapitalize="off"
        spellcheck=${false} required /></label>
      <label>Password <input name="password" type="password" autocomplete="current-password" autofocus /></label>
      <button class="main" disabled=${busy}>Log in</button>
      ${error && html`<p class="fault" role="alert">${reason(error)}</p>`}
    </form></div>`
}

// useRoute returns the URL fragment split at its slashes. A key's fragment also selects the database, if that exists.
function useRoute() {
  const read = () => {
    const path = location.hash.slice(1).split("/")
    if (path[0] === "keys" && isDatabase(path[1])) shared.db = Number(path[1])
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
  return html`<header class=${changes ? "changes" : ""}>
    <div class="bar">
      <strong>Larder</strong>
      <span class="who">${me.user} on ${me.address}<span class="release"> · ${me.release}</span></span>
      <label class="switch"><input type="checkbox" role="switch" checked=${changes}
        onChange=${e => share({changes: e.target.checked})} /> Changes are ${changes ? "on" : "off"}</label>
      <button type="button" onClick=${logOut}>Log out</button>
    </div>
    <nav aria-label="Views">${Object.entries(views).map(([id, [title]]) =>
      html`<a href=${"#" + id} aria-current=${id === view ? "page" : undefined}>${title}</a>`)}</nav>
  </header>`
}

function Views() {
  const [named, ...path] = useRoute()
  const view = Object.hasOwn(views, named) ? named : "overview"
  const [title, View] = views[view]
  const head = useRef(null), last = useRef(view)
  useEffect(() => {
    document.title = `${title} · Larder`
    if (last.current !== view) head.current?.focus()
    last.current = view
  }, [view])
  return html`<${Top} view=${view} /><main><h1 tabindex="-1" ref=${head}>${title}</h1><${View} path=${path} key=${view} /></main>`
}

function Page() {
  const {me, door, gone} = useShared()
  useEffect(() => { if (door === "tried") arrive() }, [door])
  return html`
    ${gone && html`<p class="gone" role="alert">The server is not responding. The page will reconnect automatically.</p>`}
    ${door === "closed" && html`<${Login} />`}
    ${!me && door === "tried" && !gone && html`<p class="quiet" role="status">Loading…</p>`}
    ${me && html`<${Views} />`}`
}

render(html`<${Page} />`, document.body)

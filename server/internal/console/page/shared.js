// State that all views share. Changes are off whenever the page is loaded.
import {useEffect, useState} from "./dom.js"

export const shared = {
  me: null,          // the logged-in user
  door: "tried",     // open: logged in; closed: the login form is shown; tried: not yet known
  refusal: null,     // why the server rejects all logins
  left: false,       // the user logged out, so do not log in automatically
  gone: false,       // the server is not responding
  changes: false,    // the user has switched changes on
  expiredUser: null, // the name of the user whose session has expired
  db: 0,             // the selected database
  round: 0,          // incremented to reload all views
}

const told = new Set()

export function share(news) {
  Object.assign(shared, news)
  for (const tell of [...told]) tell()
}

// useShared re-renders a component whenever the shared state changes.
export function useShared() {
  const [, draw] = useState(0)
  useEffect(() => {
    const tell = () => draw(n => n + 1)
    told.add(tell)
    return () => told.delete(tell)
  }, [])
  return shared
}

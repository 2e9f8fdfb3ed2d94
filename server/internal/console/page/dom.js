// The parts of preact and htm that the page uses. Values in a template become text or attributes, never markup.
import {createContext, h, render} from "./vendor/preact.module.js"
import htm from "./vendor/htm.module.js"

export {createContext, render}
export {useContext, useEffect, useMemo, useRef, useState} from "./vendor/hooks.module.js"
export const html = htm.bind(h)

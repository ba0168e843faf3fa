// Appends every warning and error that a node logs in this process to the file that the variable
// TEST_WARNINGS_FILE names, whatever its logger does with it. `test/support/warning-check.ts` has
// the processes of a test load this with --import. Plain JavaScript, as they may be of any Node.js.

import { Buffer } from 'node:buffer';
import { appendFileSync } from 'node:fs';
import module from 'node:module';
import process from 'node:process';
import { inspect } from 'node:util';

/** @typedef {{ level: string, name: string, fields: Record<string, unknown> }} LogEvent */

const file = process.env.TEST_WARNINGS_FILE;

/** Every logger passes through one of these functions, as the argument `at`. */
const entrances = [
  {
    path: /\/(?:src|dist)\/ports\/(?:observer|joined[-\d]*)\.[jt]s$/,
    name: 'guardedObserver',
    at: 0,
  },
  { path: /\/src\/server\/serve\/serve\.ts$/, name: 'openServer', at: 1 },
];

/** The fields of the recorded events. `limitRepeats` passes an event on long after it happened. */
const recorded = new WeakSet();

// Not a hook for `resolve`, which that of `test/support/plain-imports.ts` would cut short.
module.registerHooks?.({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context);
    const entrance = entrances.find(({ path }) => path.test(url));
    if (entrance === undefined) return loaded;
    const { name, at } = entrance;
    const text = Buffer.from(/** @type {string} */ (loaded.source)).toString();
    if (!text.includes(`function ${name}(`)) return loaded;
    const source = `${text}
      import { recording } from ${JSON.stringify(import.meta.url)};
      ${name} = recording(${name}, ${at});`;
    return { ...loaded, source };
  },
});

/**
 * @param {(...given: unknown[]) => unknown} original takes an observer
 * @param {number} at as which argument
 */
export function recording(original, at) {
  return (/** @type {unknown[]} */ ...given) => {
    const observer = /** @type {(event: LogEvent) => unknown} */ (given[at]);
    const observe = (/** @type {LogEvent} */ event) => {
      record(event);
      return observer(event);
    };
    return original(...given.with(at, observe));
  };
}

/** @param {LogEvent} event */
function record({ level, name, fields }) {
  if (file === undefined || (level !== 'warn' && level !== 'error')) return;
  if (recorded.has(fields) || 'unreportedCount' in fields) return;
  recorded.add(fields);
  const { error } = fields;
  const shown = inspect({ ...fields, ...(error instanceof Error && { error: error.stack }) });
  try {
    appendFileSync(file, `${level} ${name} ${shown.replaceAll(/\n */g, ' ')}\n`);
  } catch {
    // The process has outlived its test, or runs as another user.
  }
}

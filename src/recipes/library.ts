// What the recipes use of the library wherever they run. Most of it is public, but
// `../index.ts` would bring the node, and Node.js with it, into a client.

export { type BackoffOptions, firstPauseMsOf, pauseAfterAttempt } from '../base/backoff.ts';
export { errorText, errorTextLengthMax } from '../base/error-text.ts';
export {
  invalidArgument,
  isKommanderError,
  UntypedKommanderError as KommanderError,
} from '../base/errors.ts';
export { isJson } from '../base/json-flaws.ts';
export { onAbort } from '../base/on-abort.ts';
export { ownOptions } from '../base/own-options.ts';
export { type Parts, partOf } from '../base/parts.ts';
export { sleep } from '../base/sleep.ts';
export { waitUnless } from '../base/wait-unless.ts';
export type { ReadOptions, WaitOptions } from '../ports/call-options.ts';
export type { Clock, Timer } from '../ports/clock.ts';
export { timestampWallMs } from '../time/timestamp.ts';

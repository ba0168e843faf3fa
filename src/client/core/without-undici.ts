// Stands for `undici.ts` in a bundle for a browser, by the field `browser` of `package.json`.

import type * as Undici from './undici.ts';

export const hasFetchOfNode: typeof Undici.hasFetchOfNode = () => false;
export const tryDispatch: typeof Undici.tryDispatch = () => undefined;
export const tryOpenSocket: typeof Undici.tryOpenSocket = () => undefined;

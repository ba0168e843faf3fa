// Runs a child process under an imitation of Windows, whose rules are in `like-windows-rules.ts`.
// `npm run test:platforms` runs the real Node.js for Windows.

import { lacks } from './needs.ts';

const rules = new URL('./like-windows-rules.ts', import.meta.url);

/** Add it to the environment of a process. Its threads and children inherit the imitation. */
export const likeWindows: { readonly NODE_OPTIONS: string } = {
  NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} --import=${rules.href}`,
};

/** The options of a test that uses the imitation. */
export const imitatesWindows: { readonly skip: string | false } = { skip: lacks('Linux') };

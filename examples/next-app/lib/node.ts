// The node of this process. Without NODE_ID it is a cluster of one, which takes edits at once.

import { sharedNode } from 'kommander';
import { lists } from './lists.ts';

const { NODE_ID, MEMBERS = '', SECRET, DATA = './data', TOKEN = '' } = process.env;

/** It has full access, and signs the tokens of pages. It never reaches a browser. */
export const signWith = TOKEN;

const members = Object.fromEntries(MEMBERS.split(',').map((member) => member.split('=')));

export const node = sharedNode({
  data: DATA,
  machines: { lists },
  http: { path: '/kommander', tokens: [signWith] },
  ...(NODE_ID && { nodeId: NODE_ID, members, secret: SECRET }),
});

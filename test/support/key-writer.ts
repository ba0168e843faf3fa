// The state that a server keeps for the writes of keys, for tests that call those writes directly.

import type { KommanderNode } from '../../src/index.ts';
import { type KeyWriter, newKeyWriter } from '../../src/server/keys/routes/state.ts';

const writers = new WeakMap<KommanderNode, KeyWriter>();

export function writerOf(node: KommanderNode): KeyWriter {
  const writer = writers.get(node) ?? newKeyWriter(node);
  writers.set(node, writer);
  return writer;
}

// A portable log store of a user's own. When its gate is shut, the next write blocks the thread,
// and then ends it.

import { portable } from '../../src/adapters.ts';
import type { Wal } from '../../src/index.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { blockUntil } from './machines.ts';

export const gateStates = { open: 0, shut: 1, waiting: 2 } as const;

export function gatedWal(options: { readonly gate: Int32Array }): Wal {
  const { gate } = options;
  const { open, shut, waiting } = gateStates;
  const wal = memoryWal();
  const write: Wal['write'] = (batch) => {
    if (Atomics.compareExchange(gate, 0, shut, waiting) === open) return wal.write(batch);
    blockUntil(() => Atomics.load(gate, 0) === open);
    process.exit(1);
  };
  return portable({ ...wal, write }, { module: import.meta.url, factory: 'gatedWal', options });
}

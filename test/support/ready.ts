// When a real node is ready for a test: every partition, including 0, answers a read. No route
// reads partition 0, so for another process `/readyz` stands in. It says that each replica has a
// leader that has committed in its term, and has applied as much, which is what a read waits for.

import type { KommanderNode } from '../../src/index.ts';
import { type Condition, until, waitMsMax } from './until.ts';

/** Where a server of a test is asked, wherever it runs. */
export interface ServerPlace {
  readonly nodeId: string;
  readonly url: string;
}

/** A node in this process, a port, or both. The end of the port's process ends the wait. */
type Starting =
  | { readonly node: KommanderNode }
  | { readonly url: string; until?(what: string, isSo: Condition<boolean>): Promise<void> };

export async function allReady(nodes: readonly Starting[]): Promise<void> {
  for (const each of nodes) {
    if ('node' in each) {
      const [{ node }, wait] = [each, { timeoutMs: waitMsMax }];
      await node.waitForReady(wait);
      await Promise.all(node.partitionIds().map((id) => node.read(id, wait)));
    }
    if ('url' in each) {
      const wait = [`${each.url} is ready`, () => isReady(each.url)] as const;
      await (each.until?.(...wait) ?? until(...wait));
    }
  }
}

/** What `/readyz` says now; false while nobody listens. */
export async function isReady(url: string): Promise<boolean> {
  try {
    return (await fetch(`${url}/readyz`)).ok;
  } catch (error) {
    if (error instanceof TypeError) return false;
    throw error;
  }
}

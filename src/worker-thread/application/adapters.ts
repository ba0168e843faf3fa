// With the option `worker`, the application's log store and transport are never opened: the node's
// thread makes its own copies, their twins. Calls of the application to an adapter are therefore
// passed on to its twin.

import type { NodeOptions } from '../../node/shared/api/options.ts';
import type { TwinnedTransport } from '../protocol.ts';
import type { Thread } from './thread.ts';

/** @returns a function that undoes the change */
export function redirectAdapters(thread: Thread, { wal, transport }: NodeOptions): () => void {
  const ofTransport: TwinnedTransport & { stats(): unknown } = {
    stats: () => thread.callSync('stats', 'transport'),
    async prepareCredentials(security) {
      const isOpen = await thread.channel.call('prepareCredentials', security);
      return isOpen ? () => thread.callSync('useCredentials') : undefined;
    },
  };
  const restorations = [
    redirect(wal, { stats: () => thread.callSync('stats', 'wal') }),
    redirect(transport, ofTransport),
  ];
  return () => {
    for (const restore of restorations) restore();
  };
}

/** Replaces those of the methods that the adapter has. */
function redirect(adapter: object, methods: object): () => void {
  const replaced = Object.entries(methods).filter(([name]) => name in adapter);
  const before = replaced.map(([name]) => [name, Reflect.get(adapter, name) as unknown]);
  Object.assign(adapter, Object.fromEntries(replaced));
  return () => void Object.assign(adapter, Object.fromEntries(before));
}

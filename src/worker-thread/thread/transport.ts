// Answers what the application asks of its transport, whose twin (the copy that the node really
// uses) runs in this thread.

import type { ThreadHandlers, TwinnedTransport } from '../protocol.ts';

export type TransportHandlers = Pick<ThreadHandlers, 'prepareCredentials' | 'useCredentials'>;

/** @param transportNow undefined until the transport is made */
export function transportHandlers(transportNow: () => object | undefined): TransportHandlers {
  const twin = (): Partial<TwinnedTransport> => transportNow() ?? {};
  let usePrepared: (() => void) | undefined;
  return {
    async prepareCredentials(security) {
      usePrepared = await twin().prepareCredentials?.(security);
      return usePrepared !== undefined;
    },
    useCredentials: () => usePrepared?.(),
  };
}

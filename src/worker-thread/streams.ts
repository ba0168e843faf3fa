// Streams over a channel: snapshots, backups and feeds. The producer sends a window of items, and
// then waits until the consumer has taken the whole window. Both sides yield to their event loops
// regularly, whatever the size and the cost of the items.

import { systemClock } from '../time/system-clock.ts';
import type { CallbackId, Channel } from './channel.ts';

type AnyChannel = Pick<
  Channel<unknown, Record<never, never>>,
  'register' | 'unregister' | 'tell' | 'call'
>;

/** The consumer, as the producer knows it. */
export interface Sink<Item> {
  readonly put: CallbackId<(item: Item) => void>;
  /** Resolves when the consumer has taken all items, with whether it wants more. */
  readonly drained: CallbackId<() => Promise<boolean>>;
}

/** Sends a whole stream. */
export type StreamProducer<Item> = (sink: Sink<Item>) => Promise<void>;

export const windowBytes = 262_144;
/** The bytes that an item counts besides its data. */
export const itemBytes = 128;
/**
 * Time for which a producer or a consumer keeps its thread, apart from the item that it is busy
 * with.
 */
export const turnMsMax = 4;

/**
 * Each item is copied before the next is requested. Bytes that are larger than a window arrive as
 * several items. Ends the iteration if the consumer has left.
 */
export async function sendAll<Item extends Uint8Array | { readonly data: Uint8Array }>(
  channel: AnyChannel,
  sink: Sink<Item>,
  items: Iterable<Item> | AsyncIterable<Item>,
): Promise<void> {
  let bytes = 0;
  let turnAtMs = systemClock.monotonicMs();
  for await (const whole of items) {
    for (const item of partsOf(whole)) {
      channel.tell(sink.put, item);
      // A faulty `snapshot()` may yield anything, which the consumer reports.
      bytes += itemBytes + (item instanceof Uint8Array ? item.length : (item?.data?.length ?? 0));
      if (bytes >= windowBytes) {
        if (!(await channel.call(sink.drained))) return;
        bytes = 0;
      }
      // Awaiting `drained` may not have yielded to the event loop, because Node.js delivers a
      // port's messages back to back. So yield explicitly.
      if (systemClock.monotonicMs() - turnAtMs >= turnMsMax) turnAtMs = await nextTurn();
    }
  }
}

/**
 * The items of `source`, then its error if it has one. Leaving early waits until the producer has
 * cleaned up.
 *
 * @param stop ends a producer that may be waiting for its next item
 */
export async function* receiveAll<Item>(
  channel: AnyChannel,
  source: StreamProducer<Item>,
  stop?: () => void,
): AsyncGenerator<Item, void> {
  const items: Item[] = [];
  let isOver = false;
  let turnAtMs = systemClock.monotonicMs();
  let wake: (() => void) | undefined;
  let reply: ((wantsMore: boolean) => void) | undefined;
  const put = channel.register((item: Item) => {
    items.push(item);
    wake?.();
  });
  const drained = channel.register(
    () =>
      new Promise<boolean>((resolve) => {
        reply = resolve;
        wake?.();
      }),
  );
  const sending = source({ put, drained });
  const ended = Promise.allSettled([sending]).then(() => {
    isOver = true;
    wake?.();
  });
  try {
    for (;;) {
      while (items.length > 0) {
        for (const item of items.splice(0)) {
          yield item;
          if (systemClock.monotonicMs() - turnAtMs >= turnMsMax) turnAtMs = await nextTurn();
        }
      }
      if (isOver) return await sending;
      reply?.(true);
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    }
  } finally {
    channel.unregister(put);
    channel.unregister(drained);
    reply?.(false);
    stop?.();
    await ended;
  }
}

function partsOf<Item>(item: Item): readonly Item[] {
  if (!(item instanceof Uint8Array) || item.length <= windowBytes) return [item];
  const length = Math.ceil(item.length / windowBytes);
  const partAt = (at: number) => item.subarray(at * windowBytes, (at + 1) * windowBytes) as Item;
  return Array.from({ length }, (_, at) => partAt(at));
}

/** Resolves with the time, after the input that is already waiting was handled. */
function nextTurn(): Promise<number> {
  return new Promise((resolve) => systemClock.defer(() => resolve(systemClock.monotonicMs())));
}

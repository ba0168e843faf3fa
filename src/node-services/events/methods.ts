// The methods of a node for events. They need only an `Owner` (a service's interface to its node),
// and so work in the node's thread and, with the option `worker`, in the application's.
//
// Each partition stores its events in a journal, and `Journals` makes the calls to all partitions.
// A consumer is a named subscriber whose progress the cluster stores, and a runner is the unique
// name of one subscription. An event whose handler has failed permanently stays in the journal as a
// dead letter, until it is "settled": retried or removed. Failed messages between services are kept
// in the same way, under the reserved consumer name `failedName`.

import { allHashes } from '../../base/hash-spans.ts';
import { isName } from '../../base/option-table.ts';
import type { EventMethods, SubscribeOptions, WaitOptions } from '../../node/shared/index.ts';
import { badArgument, checkedOptions } from '../../node/shared/index.ts';
import type { ConsumerProgress } from '../../services/service/consumers.ts';
import { failedName } from '../../services/service/message-formats.ts';
import { markLoopBodies } from '../calls/handler-calls.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import { accessTo } from '../calls/service-access.ts';
import type { Owner } from '../calls/typed-handles.ts';
import { checkRetry, failedMessageOf } from '../messages/failed.ts';
import { type ConsumerContext, consume } from './consume.ts';
import { failedEventOf, listFailed, settleFailed } from './failed-events.ts';
import { Journals } from './journals.ts';
import { itemsOf } from './live-records.ts';
import { consumeSettings, subscriptionSettings } from './subscribe-options.ts';

/** @param ownerOf is not called before the node is complete */
export function eventMethods(ownerOf: () => Owner): EventMethods {
  let subscriptionCount = 0;
  const newRunner = (): string => {
    const owner = ownerOf();
    return `${owner.node.nodeId} ${owner.timeMs()} ${++subscriptionCount}`;
  };
  async function* read(machine: unknown, options?: SubscribeOptions): AsyncGenerator<object> {
    const access = accessTo(ownerOf(), machine);
    const runner = newRunner();
    yield* itemsOf(access, await subscriptionSettings(access, options), runner);
  }
  function subscribe(machine: unknown, options?: SubscribeOptions): AsyncGenerator<object> {
    const items = read(machine, options);
    if ((options?.consumer ?? options?.hold) !== undefined)
      markLoopBodies(items, () => accessTo(ownerOf(), machine));
    return items;
  }
  function journalsOf(machine: unknown, options: WaitOptions | undefined): Journals {
    const owner = ownerOf();
    const { timeoutMs = owner.timing.attemptMs, signal } = checkedOptions(options);
    if (!(timeoutMs >= 1)) throw badArgument('timeoutMs', timeoutMs);
    return new Journals(accessTo(owner, machine), { timeoutMs, ...(signal && { signal }) });
  }
  function settleMethod(isRetried: boolean): EventMethods['retryFailedEvent'] {
    return async (machine, consumer, id, options) => {
      if (!isName(consumer)) throw badArgument('consumer', consumer);
      if (typeof id !== 'string') throw badArgument('id', id);
      const journals = journalsOf(machine, options);
      const isMessage = isRetried && consumer === failedName;
      // A message is not retried while its schema would still convert a value a second time.
      const check = isMessage ? checkRetry.bind(undefined, journals.access) : undefined;
      return await settleFailed(journals, { consumer, id, isRetried, check });
    };
  }
  async function failedOf(
    ...[machine, consumer, options]: Parameters<EventMethods['failedEvents']>
  ) {
    const journals = journalsOf(machine, options);
    const { limit = 100 } = options ?? {};
    if (!Number.isInteger(limit) || limit < 1 || limit > 1_000)
      throw badArgument('limit', `${String(limit)}; give 1 to 1,000`);
    return await listFailed(journals, { consumer, limit });
  }
  return {
    subscribe: subscribe as EventMethods['subscribe'],
    async consume(machine, rawHandler, options) {
      const access = accessTo(ownerOf(), machine);
      if (typeof rawHandler !== 'function') throw badArgument('handler', rawHandler);
      const handler = rawHandler as ConsumerContext['handler'];
      const settings = await consumeSettings(access, options);
      await consume({ ...settings, access, handler, newRunner });
    },
    async failedEvents(machine, consumer, options) {
      if (!isName(consumer)) throw badArgument('consumer', consumer);
      return (await failedOf(machine, consumer, options)).map(failedEventOf) as never;
    },
    retryFailedEvent: settleMethod(true),
    removeFailedEvent: settleMethod(false),
    failedMessages: async (machine, options) =>
      (await failedOf(machine, failedName, options)).map(failedMessageOf),
    retryFailedMessage: (machine, id, options) =>
      settleMethod(true)(machine, failedName, id, options),
    removeFailedMessage: (machine, id, options) =>
      settleMethod(false)(machine, failedName, id, options),
    async consumers(machine, options) {
      const journals = journalsOf(machine, options);
      const parts = new Map<MachineRange, ConsumerProgress[]>();
      await journals.forEach(allHashes, async (range) => {
        const query = { name: '_consumers' };
        const read = await journals.read<ConsumerProgress[]>(range, query, 'linearizable');
        parts.set(range, read?.value ?? []);
      });
      const all = [...parts].flatMap(([range, part]) => (journals.isCurrent(range) ? part : []));
      return Array.from(
        Map.groupBy(all, ({ name }) => name),
        ([name, progressParts]) => ({
          name,
          pendingSinceMs: progressParts
            .flatMap((it) => it.pendingSinceMs ?? [])
            .sort((a, b) => a - b)[0],
          isOvertaken: progressParts.some(({ isOvertaken }) => isOvertaken),
        }),
      ).sort((one, other) => (one.name < other.name ? -1 : 1));
    },
    async removeConsumer(machine, name, options) {
      if (!isName(name)) throw badArgument('name', name);
      const journals = journalsOf(machine, options);
      await journals.forEach(allHashes, (range) => journals.write(range, { kind: 'remove', name }));
    },
  };
}

// Finds the messages that a recovery cannot settle, because it keeps one side of them and may have
// lost the other. No state machine is at hand, so it knows only those that the kept logs name.

import { hashEnd, partitionOfHash, spaceOfHash } from '../../cluster/hash-ranges.ts';
import { hasPayload } from '../../node/shared/formats/ledger-entries.ts';
import { decodePayload, payloadType } from '../../node/shared/formats/payload.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Entry } from '../../raft/types.ts';
import {
  decodeMessageStep,
  type MessageStep,
  messagesType,
} from '../../typed/service/messages/formats.ts';
import { type Contents, logItems } from './contents.ts';
import type { Prospect, Warning } from './prospects.ts';

export interface UnsettledMessage {
  /** `sending`: it may have run, but the command that sent it is lost. `receipt`: the reverse. */
  readonly lost: 'sending' | 'receipt';
  /** The partition that has lost it, and the name of its machine in the option `machines`. */
  readonly partitionId: PartitionId;
  readonly machine: string | undefined;
  readonly from: string;
  readonly to: string;
  readonly command: string;
  /** The encoded input, if the log has it. */
  readonly input?: string;
  /** The time of what is lost. */
  readonly timestamp: Timestamp;
}

const listedCountMax = 100_000;
const shownCountMax = 10;

export async function unsettledMessages(
  contents: Contents,
  prospects: readonly Prospect[],
): Promise<{ readonly messages: UnsettledMessage[]; readonly warnings: Warning[] }> {
  const { ranges, machines } = contents.system.map;
  const doubted = new Map(
    prospects.flatMap((each) =>
      each.range && each.outcome !== 'complete' ? [[each.partitionId, each.writtenAt ?? 0]] : [],
    ),
  );
  const spaces = new Set(ranges.map(({ fromHash }) => spaceOfHash(fromHash)));
  const found = new Map<string, UnsettledMessage>();
  let hasMessages = false;
  for await (const item of doubted.size === 0 ? [] : logItems(contents)) {
    for (const step of item.kind === 'run' ? item.entries.flatMap(stepIn) : []) {
      hasMessages = true;
      for (const { hash, position, ...message } of namedIn(step)) {
        if (!spaces.has(spaceOfHash(hash)) || found.size >= listedCountMax) continue;
        const partitionId = partitionOfHash(ranges, hash);
        if (message.timestamp <= (doubted.get(partitionId) ?? Infinity)) continue;
        const id = JSON.stringify([message.lost, hash, position, message.from]);
        found.set(id, { ...message, partitionId, machine: machines[spaceOfHash(hash)] });
      }
    }
  }
  const messages = [...found.values()];
  const text = `${messages.length} messages cannot be settled, and the plan's file lists them as unsettledMessages; others may be hidden in snapshots`;
  const all = { partitionIds: [...doubted.keys()], text };
  const warnings = hasMessages ? [all, ...messages.slice(0, shownCountMax).map(warningOf)] : [];
  return { messages, warnings };
}

function stepIn(entry: Entry): MessageStep[] {
  try {
    const isStep = hasPayload(entry) && payloadType(entry) === messagesType;
    return isStep ? [decodeMessageStep(decodePayload(entry).data)] : [];
  } catch {
    // Any program may have written the entry, and the machine passes over it too.
    return [];
  }
}

/** `hash` and `timestamp` are those of the other side, which this entry relies on. */
type Named = Omit<UnsettledMessage, 'partitionId' | 'machine'> &
  Readonly<Record<'hash' | 'position', number>>;

function namedIn(step: MessageStep): Named[] {
  if (step.kind === 'forget')
    return step.messages.map(([position, from, command, to, hash, timestamp]) => {
      return { lost: 'receipt', from, to, command, timestamp, hash, position };
    });
  return step.messages.map(({ position, from, command, key: to, input, fromHash, timestamp }) => {
    const hash = step.space * hashEnd + fromHash;
    return { lost: 'sending', from, to, command, input, timestamp, hash, position };
  });
}

function warningOf({ lost, partitionId, from, to, command }: UnsettledMessage): Warning {
  const [name, sender, receiver] = [command, from, to].map((text) => JSON.stringify(text));
  const fate =
    lost === 'sending'
      ? 'was received, but the command that sent it is lost'
      : 'was sent, but its effect is lost, and it will not be sent again';
  const text = `the message ${name} from ${sender} to ${receiver} ${fate}`;
  return { partitionIds: [partitionId], text };
}

// Makes one replica of a server differ, as a faulty memory module would: the log is right, and the
// state is not.

import { decodeCommand, encodeCommand } from '../../src/server/keys/store/command.ts';
import { KeyValueMachine } from '../../src/server/keys/store/machine.ts';

/**
 * An `apply` for all machines of this process. The first one that applies a put of `key` stores its
 * value with a wrong bit.
 */
export function withFlippedBit(key: string): KeyValueMachine['apply'] {
  const apply = Reflect.get(KeyValueMachine.prototype, 'apply');
  let hasFlipped = false;
  return function (this: KeyValueMachine, entries) {
    const seen = entries.map((entry) => {
      const command = decodeCommand(entry.data);
      if (hasFlipped || command.operation !== 'put' || command.key !== key) return entry;
      hasFlipped = true;
      const value = Uint8Array.from(command.value, (byte, at) => (at === 0 ? byte ^ 1 : byte));
      return { ...entry, data: encodeCommand({ ...command, value }) };
    });
    return apply.call(this, seen);
  };
}

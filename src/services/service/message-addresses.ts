// Labels each function in `service.commands` with its service and name. The function itself can
// then be the target of `send` or `setTimer`, so that the compiler can check a message or a timer.
// The service and the name come from definitions alone, and so are equal on every replica, whatever
// the options of its node.

import { isName } from '../../base/option-table.ts';
import { ownFunctionKey } from '../../ports/fingerprints.ts';
import type { Operation } from '../commands/operations.ts';
import type { AnyDefinition } from '../definition.ts';
import { isKey, keyLengthMax } from './formats.ts';

interface CommandAddress {
  readonly service: string | undefined;
  readonly command: string;
  /**
   * The version of the definition. A workflow uses it to tell a call of a command that is not
   * deployed yet from a call that is wrong.
   */
  readonly version: number;
}

/** All copies of the package share the key. */
const addressKey = Symbol.for('kommander.command');

/**
 * The commands of a definition, each labelled with its service and name. One function may serve
 * several commands, so each label goes on a copy of the function.
 */
export function labelledCommands({
  name: service,
  version: number = 1,
  commands = {},
  _code,
}: AnyDefinition): object {
  // A build (bundled code) is named by its alias, which does not depend on the cluster's numbering.
  const version = _code?.alias ?? number;
  const labelled = Object.entries(commands).map(([command, run]) => {
    const address: CommandAddress = { service, command, version };
    const own = { [ownFunctionKey]: run };
    return [
      command,
      Object.assign(run.bind(undefined), own, run, { [addressKey]: address }),
    ] as const;
  });
  return Object.fromEntries(labelled);
}

/** Undefined for anything but a command of `service.commands`. */
export function commandAddressOf(command: unknown): CommandAddress | undefined {
  return typeof command === 'function'
    ? (Reflect.get(command, addressKey) as CommandAddress)
    : undefined;
}

/**
 * Where a message with this input would go, as data that `context.send` takes too.
 *
 * @param target a command such as `wallet.commands.receive`
 * @throws TypeError, and what the command's function `key` throws
 */
export function addressOf(
  target: unknown,
  input: unknown,
): { readonly service: string; readonly command: string; readonly key: string } {
  return checkedAddress(target, input, '');
}

/** As `addressOf`. @param prefix begins the message of each TypeError */
export function checkedAddress(
  target: unknown,
  input: unknown,
  prefix: string,
): ReturnType<typeof addressOf> {
  const address = commandAddressOf(target);
  const { service, command } = address ?? (Object(target) as Partial<CommandAddress>);
  if (address !== undefined && service === undefined)
    throw new TypeError(`${prefix}the service that has "${command}" needs the option name`);
  if (service === undefined || !isName(service) || !isKey(command))
    throw new TypeError(`${prefix}there is no such command; give one like wallet.commands.receive`);
  const keyOf = address && (target as Operation).options?.key;
  const { key = '' } = target as { readonly key?: unknown };
  const receiverKey = keyOf === undefined ? key : keyOf(input);
  if (isKey(receiverKey)) return { service, command, key: receiverKey };
  throw new TypeError(
    `${prefix}the key of "${command}" must be a text of at most ${keyLengthMax} characters, and come from the input as it is sent`,
  );
}

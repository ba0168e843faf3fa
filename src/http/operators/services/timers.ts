// `POST /v1/upgrade/cancel-timers`: makes the pending switch of a service (the entry that migrates
// it to a new version) cancel the timers of one command.

import { must } from '../../../base/assert.ts';
import { invalidArgument } from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import { type HttpAnswer, jsonAnswer } from '../../../net/index.ts';
import type { OwnNode } from '../../../node/shared/api/node.ts';
import type { HttpContext, Served } from '../../group.ts';
import type { CancelledTimersJson } from '../json/upgrade.ts';
import { optionsOf, someFlag, someText } from '../options.ts';
import { serviceFor } from './lookup.ts';

/** Far longer than the name of any real command. The partition map keeps it. */
const commandLengthMax = 256;

export async function cancelTimers(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const fields = { service: someText, command: someText, force: someFlag };
  const { service = '', command = '', force, signal } = await optionsOf(context, fields);
  checkCommand(served, { service, command, force });
  const cancel = must((served.node as OwnNode)._cancelTimers, 'every node of the library has it');
  const build = await cancel({ machine: service, command }, { signal });
  return jsonAnswer(200, { service, command, build } satisfies CancelledTimersJson);
}

/** @throws INVALID_ARGUMENT no partition can have such a timer, or the new build can fire it */
function checkCommand(
  served: Served,
  { service, command, force }: Omit<CancelledTimersJson, 'build'> & { readonly force: unknown },
): void {
  if (command === '' || command.length > commandLengthMax || !command.isWellFormed())
    throw invalidArgument('command', '"command" must be the name of a command');
  if (!Object.hasOwn(served.namedMachines, service)) return;
  const { builds, all, newest } = serviceFor(served, service).versions;
  if (builds !== undefined && newest.commands.has(command) && force !== true)
    throw invalidArgument(
      'command',
      `the new build of "${service}" has the command ${shownJson(command, 64)} too, so its timers can fire. If their inputs block the switch, cancel them with --force`,
    );
  const names = new Set(all.flatMap(({ commands }) => [...commands.keys()]));
  if (builds === undefined || all.length === 0 || names.has(command)) return;
  throw invalidArgument(
    'command',
    `the running build of "${service}" has no command ${shownJson(command, 64)}; it has ${[...names].join(', ')}`,
  );
}

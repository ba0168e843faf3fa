// `POST /v1/upgrade/cancel-timers`: has the pending switch of a service cancel the timers of one
// command.

import { must } from '../../../base/assert.ts';
import { invalidArgument } from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import { type Answer, jsonAnswer } from '../../../net/index.ts';
import type { OwnNode } from '../../../node/shared/api/node.ts';
import type { HttpContext, Served } from '../../group.ts';
import type { CancelledTimersJson } from '../json/upgrade.ts';
import { optionsOf, someText } from '../options.ts';
import { serviceFor } from './lookup.ts';

/** Far longer than the name of any real command. The partition map keeps it. */
const commandLengthMax = 256;

export async function cancelTimers(served: Served, context: HttpContext): Promise<Answer> {
  const fields = { service: someText, command: someText };
  const { service = '', command = '', signal } = await optionsOf(context, fields);
  checkCommand(served, { service, command });
  const cancel = must((served.node as OwnNode)._cancelTimers, 'every node of the library has it');
  const build = await cancel({ machine: service, command }, { signal });
  return jsonAnswer(200, { service, command, build } satisfies CancelledTimersJson);
}

/** @throws INVALID_ARGUMENT no partition can have a timer of that command */
function checkCommand(
  served: Served,
  { service, command }: Omit<CancelledTimersJson, 'build'>,
): void {
  if (command === '' || command.length > commandLengthMax || !command.isWellFormed())
    throw invalidArgument('command', '"command" must be the name of a command');
  if (!Object.hasOwn(served.namedMachines, service)) return;
  const { builds, all } = serviceFor(served, service).versions;
  const names = new Set(all.flatMap(({ commands }) => [...commands.keys()]));
  if (builds === undefined || all.length === 0 || names.has(command)) return;
  throw invalidArgument(
    'command',
    `the running build of "${service}" has no command ${shownJson(command, 64)}; it has ${[...names].join(', ')}`,
  );
}

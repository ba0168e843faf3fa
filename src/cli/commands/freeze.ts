// `kommander freeze`: its help, its options, and what it asks the cluster and prints.

import { resolve } from 'node:path';
import { type Command, Option } from 'commander';
import { invalidArgument } from '../../base/errors.ts';
import type { Order, Plan } from '../../frozen/freezing/plan.ts';
import type { Service } from '../../frozen/freezing/services.ts';
import type { MachineJson, UpgradeJson } from '../../http/operators/json/upgrade.ts';
import { badOption } from '../arguments.ts';
import { addClusterCommand } from '../command.ts';
import { jsonOf } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { exitCodes } from '../terminal/failure.ts';
import { note, show } from '../terminal/output.ts';
import { linesText } from '../terminal/table.ts';

interface Flags {
  readonly migrations?: readonly string[];
  readonly replace?: readonly string[];
  readonly check?: boolean;
  readonly prune?: boolean;
}

interface ServiceJson {
  readonly service: string;
  /** The newest version; with `--check`, the one that freezing would make. */
  readonly version: number;
  readonly isNew: boolean;
  readonly changes: readonly string[];
  readonly removed: readonly number[];
  /** The files of SQL that are new in this version, in the order in which they run. */
  readonly migrations: readonly string[];
}

export function addFreezeCommand(program: Command): void {
  const repeated = (value: string, earlier: string[] = []): string[] => [...earlier, value];
  addClusterCommand(program, {
    name: 'freeze',
    summary: 'keep the code of your services as their next version',
    description:
      'Bundles each service that has changed, with all that it imports, as its next version. It takes the services that FILE defines or imports, ' +
      'and whose definitions spread the import of a folder NAME.versions. Commit that folder. It needs the package esbuild.',
    examples: {
      'Freeze a service whose tables drizzle-kit keeps':
        'kommander freeze shop.ts --migrations drizzle',
      'Fail in CI if an edit was not frozen': 'kommander freeze shop.ts --check',
      'Also remove the versions that are no longer needed':
        'kommander freeze shop.ts --prune --url 10.0.0.1:7101',
    },
  })
    .argument('<FILE...>', 'modules that define or import services')
    .option(
      '--migrations <FOLDER>',
      'SQL files that make the tables; it is remembered. With several services: NAME=FOLDER',
      repeated,
    )
    .addOption(
      new Option('--check', 'write nothing; exit code 1 if something is not frozen').conflicts([
        'replace',
        'prune',
      ]),
    )
    .option(
      '--replace <VERSION>',
      'replace this version and all later ones, to which no cluster has switched. With several services: NAME=VERSION',
      repeated,
    )
    .option('--prune', 'remove the versions that neither the cluster nor its backup needs')
    .action(freeze);
}

async function freeze(files: readonly string[], flags: Flags, command: Command): Promise<void> {
  const { loadEsbuild } = await import('../../frozen/freezing/esbuild.ts');
  const { servicesIn } = await import('../../frozen/freezing/services.ts');
  const { plansFor } = await import('../../frozen/freezing/plan.ts');
  const { writeFolder } = await import('../../frozen/freezing/folder.ts');
  const { sqlite } = await import('../../sqlite/index.ts');
  const { lostTriggers } = await import('../../sqlite/migrations/lost-triggers.ts');
  const { lostCounter } = await import('../../sqlite/migration-counters.ts');
  const esbuild = loadEsbuild([...files.map((file) => resolve(file)), import.meta.url]);
  const orders = ordersOf(await servicesIn(esbuild, files), flags);
  const planned = await plansFor(
    { esbuild, sqlite, searches: { lostTriggers, lostCounter } },
    orders,
  );
  const taken = planned.map(newMigrationsOf);
  const plans = flags.prune ? await withoutUnneeded(planned, command) : planned;
  if (!flags.check) for (const plan of plans) writeFolder(plan.service, plan);
  const services = plans.map(
    ({ service, record, bundle, changes, removed }, at): ServiceJson => ({
      service: service.name,
      version: record.versions.at(-1)?.number ?? 0,
      isNew: bundle !== undefined,
      changes,
      removed,
      migrations: taken[at] ?? [],
    }),
  );
  for (const { service, migrations } of flags.check ? [] : services)
    if (migrations.length > 0)
      note(command, ...migrations.map((name) => `${service} takes the migration ${name}`));
  show(command, { services }, () => linesText(services.map(flags.check ? verdictOf : reportOf)));
  if (flags.check && services.some(({ changes }) => changes.length > 0))
    process.exitCode = exitCodes.failed;
}

function newMigrationsOf({ bundle, record: { versions, migrations } }: Plan): string[] {
  if (bundle === undefined) return [];
  return migrations.slice(versions.at(-2)?.migrationCount ?? 0).map(({ name }) => name);
}

function ordersOf(services: readonly Service[], flags: Flags): Order[] {
  const folders = byService('--migrations', flags.migrations, services);
  const numbers = byService('--replace', flags.replace, services);
  return services.map((service) => {
    const folder = folders.get(service.name);
    const number = numbers.get(service.name);
    if (number !== undefined && !/^[1-9]\d*$/.test(number))
      throw badOption('--replace', number, 'expected the number of a version');
    return {
      ...service,
      migrationsFolder: folder === undefined ? undefined : resolve(folder),
      replaced: number === undefined ? undefined : Number(number),
    };
  });
}

/** Reads values of the form `NAME=VALUE`. With a single service, `NAME=` may be left out. */
function byService(
  flag: string,
  values: readonly string[] | undefined,
  services: readonly Service[],
): Map<string, string> {
  const names = services.map(({ name }) => name);
  const found = new Map<string, string>();
  for (const text of values ?? []) {
    const [, named, value = text] = /^([\w$]+)=(.+)$/s.exec(text) ?? [];
    const name = named ?? (names.length === 1 ? names[0] : undefined);
    if (name === undefined || !names.includes(name))
      throw badOption(flag, text, `begin it with one of ${names.join('=, ')}=`);
    if (found.has(name)) throw badOption(flag, text, `it is given twice for ${name}`);
    found.set(name, value);
  }
  return found;
}

async function withoutUnneeded(plans: readonly Plan[], command: Command): Promise<Plan[]> {
  const { pruned } = await import('../../frozen/freezing/plan.ts');
  const { machines = [] } = await jsonOf<UpgradeJson>(targetOf(command), '/v1/upgrade');
  return plans.map((plan) => {
    const { name } = plan.service;
    const machine = machines.find((each) => each.machine === name);
    if (machine === undefined)
      throw invalidArgument(
        '--prune',
        `the node that was asked has no service "${name}"; ask one that has it, or give the export and its folder the name that the service has in the option machines`,
      );
    const needed = neededVersionOf(machine);
    if (needed === 0)
      note(
        command,
        `${name} keeps all versions: a member or the backup has not told what it needs`,
      );
    return pruned(plan, needed);
  });
}

/** The oldest version that the cluster or its backup needs; 0 while that is not known. */
function neededVersionOf({ neededVersion, backupNeededVersion }: MachineJson): number {
  return Math.min(neededVersion ?? 0, backupNeededVersion ?? Number.POSITIVE_INFINITY);
}

function reportOf({ service, version, isNew, removed }: ServiceJson): string {
  const state = isNew ? `is frozen as version ${version}` : `stays at version ${version}`;
  return `${service} ${state}${removed.length > 0 ? `; removed: ${removed.join(', ')}` : ''}`;
}

function verdictOf({ service, version, changes }: ServiceJson): string {
  return changes.length === 0
    ? `${service} is as it was frozen in version ${version}`
    : `${service} has changes that are not frozen, in ${changes.join(', ')}; run kommander freeze`;
}

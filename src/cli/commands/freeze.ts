// `kommander freeze` bundles each service, with its imports and migrations, into an immutable build
// that nodes run instead of the source. The builds are stored in the folder `NAME.versions`. This
// file has the options and the output; src/frozen/freeze does the work.

import { resolve } from 'node:path';
import { type Command, Option } from 'commander';
import { invalidArgument } from '../../base/errors.ts';
import type { Order } from '../../frozen/freeze/base-history.ts';
import type { Plan } from '../../frozen/freeze/plan.ts';
import type { Service } from '../../frozen/freeze/services.ts';
import type { MachineJson, UpgradeJson } from '../../http/operators/json/upgrade.ts';
import { badOption } from '../arguments.ts';
import { addClusterCommand } from '../command.ts';
import { jsonOf } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import type { Wire } from '../remote/wire.ts';
import { exitCodes } from '../terminal/failure.ts';
import { note, show } from '../terminal/output.ts';
import { linesText } from '../terminal/table.ts';

interface Flags {
  readonly migrations?: readonly string[];
  readonly replace?: readonly string[];
  readonly repeat?: readonly string[];
  readonly keep?: readonly string[];
  readonly check?: boolean;
  readonly prune?: boolean;
}

interface ServiceJson {
  readonly service: string;
  /**
   * The hash of the current build; with `--check`, of the build that freezing would make. Absent
   * while the folder has only numbered versions, and no build.
   */
  readonly build: string | undefined;
  /** The serial number of the build in its folder. A cluster numbers its versions independently. */
  readonly version: number;
  readonly isNew: boolean;
  readonly changes: readonly string[];
  /** The earlier builds that `--keep` or `--prune` has added to the folder. */
  readonly added: readonly string[];
  readonly removed: readonly number[];
  /** The migrations that are new in this build, in the order in which they run. */
  readonly migrations: readonly string[];
}

export function addFreezeCommand(program: Command): void {
  const repeated = (value: string, earlier: string[] = []): string[] => [...earlier, value];
  addClusterCommand(program, {
    name: 'freeze',
    summary: 'bundle your services as builds that can be deployed',
    description:
      'Bundles each service that has changed, with all that it imports and its migrations. It takes the services that FILE defines or imports, ' +
      'and whose definitions spread the import of a folder NAME.versions. Commit that folder. It needs the package esbuild.',
    examples: {
      'Freeze a service whose tables drizzle-kit keeps':
        'kommander freeze shop.ts --migrations drizzle',
      'Fail in CI if an edit was not frozen': 'kommander freeze shop.ts --check',
      'Carry exactly the builds that a cluster and its backup need':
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
        'repeat',
        'keep',
        'prune',
      ]),
    )
    .option(
      '--replace <MIGRATION>',
      'accept that this frozen migration was corrected or deleted; repeat it for more. With several services: NAME=MIGRATION',
      repeated,
    )
    .option(
      '--repeat <MIGRATION>',
      'run this frozen migration in code once more, because the source has it again',
      repeated,
    )
    .option('--keep <BUILD>', 'also carry this earlier build, from the history in Git', repeated)
    .option('--prune', 'carry only the builds that the cluster or its backup needs')
    .action(freeze);
}

async function freeze(files: readonly string[], flags: Flags, command: Command): Promise<void> {
  const { loadEsbuild } = await import('../../frozen/freeze/esbuild.ts');
  const { servicesIn } = await import('../../frozen/freeze/services.ts');
  const { plansFor } = await import('../../frozen/freeze/plan.ts');
  const { writeFolder } = await import('../../frozen/freeze/folder.ts');
  const { lostTriggers } = await import('../../sqlite/migrations/lost-triggers.ts');
  const { lostCounter } = await import('../../sqlite/migration-counters.ts');
  const { lossIn } = await import('../../sqlite/migrations/losses.ts');
  const esbuild = loadEsbuild([...files.map((file) => resolve(file)), import.meta.url]);
  const { ownerOf } = await import('../../frozen/freeze/base-history.ts');
  const foundServices = await servicesIn(esbuild, files);
  const replace = flags.replace?.map((name) => {
    const owner = ownerOf(foundServices, name);
    return owner === undefined ? name : `${owner}=${name}`;
  });
  const orders = ordersOf(foundServices, { ...flags, ...(replace && { replace }) });
  const rebuildChecks = { lostTriggers, lostCounter, lossIn };
  const planned = await plansFor({ esbuild, rebuildChecks }, orders);
  checkRepeated(planned, flags.repeat ?? []);
  const needed = flags.prune ? await withoutUnneededBuilds(planned, command) : planned;
  const plans = await withKeptBuilds(needed, flags.keep ?? []);
  const services = plans.map(
    ({ service, contents, isNew, changes, migrations }, at): ServiceJson => {
      const { head, record } = contents;
      const carried = planned[at]?.contents.builds;
      return {
        service: service.name,
        build: head?.current,
        version: head?.serial ?? record?.versions.at(-1)?.number ?? 0,
        isNew,
        changes,
        added: [...contents.builds.keys()].filter((id) => !carried?.has(id)),
        removed: flags.check ? [] : writeFolder(service, contents),
        migrations,
      };
    },
  );
  for (const { service, migrations } of flags.check ? [] : services)
    if (migrations.length > 0)
      note(command, ...migrations.map((name) => `${service} takes the migration ${name}`));
  if (flags.replace !== undefined)
    note(command, 'a cluster that has run a replaced migration will not run its replacement');
  show(command, { services }, () =>
    linesText(services.map(flags.check ? checkResultLine : freezeResultLine)),
  );
  if (flags.check && services.some(({ changes }) => changes.length > 0))
    process.exitCode = exitCodes.failed;
}

function ordersOf(services: readonly Service[], flags: Flags): Order[] {
  const folders = byService('--migrations', flags.migrations, services);
  const replaced = byService('--replace', flags.replace, services);
  return services.map((service) => {
    const [folder, second] = folders.get(service.name) ?? [];
    if (second !== undefined)
      throw badOption('--migrations', second, `it is given twice for ${service.name}`);
    return {
      ...service,
      migrationsFolder: folder === undefined ? undefined : resolve(folder),
      repeated: flags.repeat,
      replaced: replaced
        .get(service.name)
        ?.map((each) => (/^[1-9]\d*$/.test(each) ? Number(each) : each)),
    };
  });
}

/** A value of `--repeat` that has no effect is a mistake, because a migration would not run. */
function checkRepeated(plans: readonly Plan[], names: readonly string[]): void {
  const unused = names.find((name) => !plans.some(({ repeated }) => repeated === name));
  if (unused === undefined) return;
  throw badOption(
    '--repeat',
    unused,
    'no service has that migration again after a build without it. Delete it and freeze, then write it again',
  );
}

/** Reads values of the form `NAME=VALUE`. With a single service, `NAME=` may be left out. */
function byService(
  flag: string,
  values: readonly string[] | undefined,
  services: readonly Service[],
): Map<string, string[]> {
  const names = services.map(({ name }) => name);
  const valuesByService = new Map<string, string[]>();
  for (const text of values ?? []) {
    const [, named, value = text] = /^([\w$]+)=(.+)$/s.exec(text) ?? [];
    const name = named ?? (names.length === 1 ? names[0] : undefined);
    if (name === undefined || !names.includes(name))
      throw badOption(flag, text, `begin it with one of ${names.join('=, ')}=`);
    valuesByService.set(name, [...(valuesByService.get(name) ?? []), value]);
  }
  return valuesByService;
}

/** For `--keep`: adds the earlier builds with these hashes to the plans, from Git if need be. */
async function withKeptBuilds(planned: readonly Plan[], ids: readonly string[]): Promise<Plan[]> {
  const { contentsWithKeptBuild } = await import('../../frozen/freeze/carried-builds.ts');
  let plans = [...planned];
  for (const id of ids) {
    if (!/^[\da-f]{16}$/.test(id)) throw badOption('--keep', id, 'expected the hash of a build');
    const kept = plans.map(({ service, contents }) => contentsWithKeptBuild(service, contents, id));
    if (kept.every((each) => each === undefined))
      throw badOption(
        '--keep',
        id,
        `neither the folder nor its Git history has that build. ${missingBuildAdvice}`,
      );
    plans = plans.map((plan, at) => ({ ...plan, contents: kept[at] ?? plan.contents }));
  }
  return plans;
}

const missingBuildAdvice =
  'Fetch the whole history; or, if the folder is not committed, freeze the deployed commit first';

/** For `--prune`: asks the cluster which builds it or its backup needs, and drops the others. */
async function withoutUnneededBuilds(plans: readonly Plan[], command: Command): Promise<Plan[]> {
  const { prunedContents } = await import('../../frozen/freeze/carried-builds.ts');
  const { machines } = await jsonOf<UpgradeJson>(targetOf(command), '/v1/upgrade');
  return plans.map((plan) => {
    const { name } = plan.service;
    const machine = machines?.find((each) => each.machine === name);
    if (machine === undefined)
      throw invalidArgument(
        '--prune',
        `the node that was asked has no service "${name}"; ask one that has it, or give the export and its folder the name that the service has in the option machines`,
      );
    const version = neededVersionOf(machine);
    if (version === 0)
      note(command, `${name} keeps all builds: a member or the backup has not told what it needs`);
    const { builds = [], versions } = machine;
    const idsOf = (isWanted: (version: number) => boolean): string[] =>
      builds.flatMap((each) => (isWanted(each.version) ? each.build : []));
    const running = idsOf((number) => versions.some((each) => each.version === number));
    const earlierBuilds = version === 0 ? (plan.contents.head?.earlier ?? []).toReversed() : [];
    const needed = version === 0 ? running : idsOf((number) => number >= version);
    const contents = prunedContents(plan.service, plan.contents, {
      version,
      builds: [...earlierBuilds, ...needed],
    });
    const missingBuild = [...running, ...needed].find((id) => !contents.builds.has(id));
    if (missingBuild === undefined) return { ...plan, contents };
    const need = running.includes(missingBuild)
      ? 'the cluster runs'
      : 'a replica or a recovery point of the backup needs';
    throw invalidArgument(
      '--prune',
      `${need} build ${missingBuild} of "${name}", which neither the folder nor its Git history has. ${missingBuildAdvice}`,
    );
  });
}

/** The oldest version that the cluster or its backup needs; 0 while that is not known. */
function neededVersionOf({ neededVersion, backupNeededVersion }: Wire<MachineJson>): number {
  return Math.min(neededVersion ?? 0, backupNeededVersion ?? Number.POSITIVE_INFINITY);
}

function freezeResultLine(service: ServiceJson): string {
  const { isNew, added, removed } = service;
  const state = `${isNew ? 'is frozen as' : 'stays at'} ${titleOf(service)}`;
  const gone = removed.length > 0 ? `; removed: ${removed.join(', ')}` : '';
  const restored = added.length > 0 ? `; added: ${added.join(', ')}` : '';
  return `${service.service} ${state}${restored}${gone}`;
}

function checkResultLine(service: ServiceJson): string {
  const { service: name, changes } = service;
  return changes.length === 0
    ? `${name} is as it was frozen in ${titleOf(service)}`
    : `${name} has changes that are not frozen, in ${changes.join(', ')}; run kommander freeze`;
}

function titleOf({ build, version }: ServiceJson): string {
  return build === undefined ? `version ${version}` : `build ${build}`;
}

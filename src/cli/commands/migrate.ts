// `kommander migrate` runs the SQL files of a build in a cluster before that build is deployed. The
// nodes give the request up unless it is repeated, so the command asks until the switch is done.

import { basename, resolve } from 'node:path';
import type { Command } from 'commander';
import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { sqlOfFiles } from '../../base/migration-files.ts';
import { unusedVariable } from '../../base/unused.ts';
import type { migrationRequestIn as readRequest } from '../../frozen/freeze/migration-request.ts';
import type { MigrationJson } from '../../http/operators/json/upgrade.ts';
import { addClusterCommand } from '../command.ts';
import { callRoute } from '../remote/requests.ts';
import { type Target, targetOf } from '../remote/target.ts';
import { waitUntil } from '../remote/waiting.ts';
import type { Wire } from '../remote/wire.ts';
import { note, show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { linesText } from '../terminal/table.ts';

const pollMs = 200;
/** A day: longer than any migration that a cluster would bear. */
const waitMs = 86_400_000;
/** A member that has just been restarted is back within this many polls. */
const missingMemberPollsMax = 50;

type MigrationRequest = Omit<ReturnType<typeof readRequest>, 'edits'>;

interface ServiceJson {
  readonly service: string;
  readonly build: string;
  /** The files that the cluster had not run before. */
  readonly migrations: readonly string[];
  /** Present if the cluster does not run the service yet. */
  readonly isSkipped?: true;
}

export function addMigrateCommand(program: Command): void {
  addClusterCommand(program, {
    name: 'migrate',
    summary: 'run the SQL migrations of a build before you deploy it',
    description:
      'Runs those SQL files of the current build that the cluster has not run, while the cluster keeps its running build. ' +
      'It refuses if that build could not work on the result. It is safe to run it again.',
    examples: {
      'Add the new columns before the rollout':
        'kommander migrate shop.versions --url 10.0.0.1:7101',
    },
  })
    .argument(
      '<FOLDER...>',
      'the folder NAME.versions of each service; SERVICE=FOLDER if the nodes have it by another name',
    )
    .action(migrate);
}

async function migrate(folders: readonly string[], _: object, command: Command): Promise<void> {
  const { migrationRequestIn } = await import('../../frozen/freeze/migration-request.ts');
  const orders = folders.map((text) => {
    const [, name, path = text] = /^([^=/\\]+)=(.+)$/s.exec(text) ?? [];
    const folder = resolve(path);
    const service = name ?? basename(folder, '.versions');
    return { service, isNamed: name !== undefined, ...migrationRequestIn(folder) };
  });
  const services: ServiceJson[] = [];
  try {
    for (const { isNamed, edits, ...body } of orders) {
      const { service, build } = body;
      if (edits.length > 0)
        note(command, `${service} has changes that are not frozen, in ${edits.join(', ')}`);
      const files = await run(command, { ...body, unused: process.env[unusedVariable] });
      if (files === undefined && isNamed)
        throw invalidArgument('service', `the cluster runs no service "${service}"`);
      services.push({
        service,
        build,
        migrations: files ?? [],
        ...(!files && { isSkipped: true }),
      });
      for (const risk of await risksAfter(body, files ?? []))
        note(command, `${service}: a statement of the running build now fails if it ${risk}`);
    }
  } catch (error) {
    if (services.length > 0) note(command, ...services.flatMap(resultLines));
    throw error;
  }
  show(command, { services }, () => linesText(services.flatMap(resultLines)));
}

async function risksAfter(
  { migrations }: MigrationRequest,
  ran: readonly string[],
): Promise<string[]> {
  const files = migrations.flatMap(({ name, sql }) => (sql === undefined ? [] : { name, sql }));
  const first = files.findIndex(({ name }) => ran.includes(name));
  if (first === -1) return [];
  const { risksOf } = await import('../../sqlite/schema-compatibility.ts');
  return risksOf({ expected: sqlOfFiles(files.slice(0, first)), present: sqlOfFiles(files) });
}

/**
 * @param body the service, and the migrations and keys of its build
 * @returns the files that were due; undefined if the cluster does not run the service
 */
function run(
  command: Command,
  body: MigrationRequest & { readonly service: string },
): Promise<string[] | undefined> {
  const target = targetOf(command);
  return withProgress(command, `migrating ${body.service}`, async (progress) => {
    const files = new Set<string>();
    let missingMemberPolls = 0;
    let isServiceAbsent = false;
    const isDone = async (): Promise<boolean> => {
      const round = await requestMigration(target, body);
      for (const name of round.dueFiles) files.add(name);
      isServiceAbsent = round.isAbsent === true;
      const reason = round.absence ?? undefined;
      missingMemberPolls = reason === undefined ? 0 : missingMemberPolls + 1;
      if (reason !== undefined && missingMemberPolls > missingMemberPollsMax)
        throw new KommanderError(`"${body.service}" is not migrated: ${reason}`, {
          code: 'REQUEST_REFUSED',
          details: { reason },
        });
      progress(reason ?? (round.dueFiles.length > 0 ? 'the dry runs' : 'the switch'));
      return round.isDone;
    };
    if (await waitUntil(isDone, { waitMs, pollMs }))
      return isServiceAbsent ? undefined : [...files];
    throw new KommanderError('the migration has not ended; see kommander upgrade status', {
      code: 'WAIT_TIMEOUT',
      details: { timeoutMs: waitMs },
    });
  });
}

function requestMigration(target: Target, body: MigrationRequest): Promise<Wire<MigrationJson>> {
  return callRoute<MigrationJson>(target, '/v1/upgrade/migrate', { body });
}

function resultLines({ service, build, migrations, isSkipped }: ServiceJson): string[] {
  if (isSkipped)
    return [
      `${service} is skipped: the cluster does not have it yet, so its deployment will run its files`,
    ];
  return [
    ...migrations.map((name) => `${service} has run ${name}`),
    `${service} has the tables of build ${build}`,
  ];
}

// An operator deploys images with two services under faults, one after the other. Their releases
// come from the branches of generated projects (`branches/project.ts`), and some are migrated
// before they are deployed. After each deployment, the tables must be those that plain SQLite gets
// from the same files. A release that would lose something must be refused, and a harmless one must
// not. Where a refusal offers KOMMANDER_UNUSED, the operator sets it if it is true. One
// release adds a third service, is rolled back, and is deployed again. In between, a disk is
// replaced and the nodes restart, which must not stop the backup.

import { isDeepStrictEqual } from 'node:util';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { OwnNode } from '../../../src/node/shared/api/node.ts';
import { keptBuildsKey } from '../../../src/node/shared/frozen-machines.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { defineMachine } from '../../../src/services/machine.ts';
import { type SqlDriver, sqlCalls, sqlDriver } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { profiles } from '../../../src/testing/simulation/plan/profiles.ts';
import { type AnyService, TestBuilds } from '../../support/builds.ts';
import { memoryStore } from '../../support/memory-store.ts';
import {
  attachedSql,
  type Column,
  columnsOf,
  columnsSql,
  earlyVerdictOf,
  fillingsOf,
  irreversible,
  type SqlFile,
  trueOfferIn,
  usageOf,
  type Verdict,
  verdictOf,
  withDatabase,
} from './branches/oracle.ts';
import { firstRelease, migrationsOf, Project, type Release } from './branches/project.ts';
import type { Model, ModelClient, ModelProcess, ModelRun } from './support/model.ts';

const counters = {
  switched: 'a service has switched to another release',
  backported: 'a release had a file that had run under another name',
  rolledBack: 'a release lacked a file that had run',
  refused: 'a node has refused a harmful release',
  blocked: 'a migration has failed on the rows of one service, and the other has waited',
  migratedFirst: 'files have run before their release was deployed',
  migrationRefused: 'files were refused before their release was deployed',
  declared: 'the operator has said that a build does not use what is gone',
  backedUp: 'the backup has gone on while a service was absent',
  serviceReturned: 'an added service was rolled back, and has continued',
} as const;
type Run = ModelRun<keyof typeof counters>;

const names = ['desk', 'shop'] as const;
type Name = (typeof names)[number];

interface Build {
  readonly id: string;
  readonly title: string;
  readonly files: Release;
}
type Image = Readonly<Record<Name, Build>> & { readonly hasNotes?: true };

/** The service that a later release adds. */
const notes = defineMachine({
  initial: () => ({ text: '' }),
  commands: { write: (state, text: string) => (state.text = text) },
  queries: { text: (state) => state.text },
});

/** One service: its project, and what the operator knows of its state. */
class Service {
  readonly project: Project;
  readonly builds = new TestBuilds();
  /** The files that have run. */
  readonly ran: SqlFile[] = [...firstRelease];
  /** Those files, and the operator's writes between them. */
  readonly statements: Pick<SqlFile, 'sql'>[] = [...firstRelease];
  readonly #builds = new Map<Release, Build>();

  readonly #name: Name;

  constructor(name: Name, project: Project) {
    this.#name = name;
    this.project = project;
  }

  buildOf(files: Release): Build {
    const known = this.#builds.get(files);
    if (known !== undefined) return known;
    const title = `${this.#name} ${this.#builds.size}`;
    const { commands, queries } = sqlCalls();
    const definition = { commands, queries: { ...queries, title: () => title } };
    const source = usageOf(files).statements.join('; ');
    const id = this.builds.add(title, definition, migrationsOf(files), source);
    const build = { id, title, files };
    this.#builds.set(files, build);
    return build;
  }

  filesOf(id: string): Release {
    return [...this.#builds.values()].find((it) => it.id === id)?.files ?? [];
  }

  /** A folder that carries every build, since a disk may be lost. */
  imageOf({ id }: Build): AnyService {
    return this.builds.image(id, { carried: Array.from(this.#builds.values(), (it) => it.id) });
  }

  noteRun(files: readonly SqlFile[]): void {
    this.ran.push(...files);
    this.statements.push(...files);
  }
}

/** What the nodes and the operator share. */
interface Platform {
  readonly run: Run;
  readonly services: Readonly<Record<Name, Service>>;
  /** What each node's process was started with. */
  readonly started: Map<string, { image: Image; machines: Record<Name, AnyService> }>;
  running: Image;
  wanted: Image;
  /** Why a node has not started with the last image. The platform then goes back. */
  refusal: string | undefined;
  /** The variable KOMMANDER_UNUSED of the nodes. */
  unused: string;
  /** Whether any image has had `notes`. When the faults end, all nodes then get it back. */
  hadNotes: boolean;
}

/** Ends the operator's step when the faults are over. */
class Over extends Error {}

class Operator {
  readonly #platform: Platform;
  readonly #client: ModelClient;

  constructor(platform: Platform, client: ModelClient) {
    this.#platform = platform;
    this.#client = client;
  }

  async step(): Promise<void> {
    const { services, running } = this.#platform;
    const { random } = this.#client;
    for (const name of names) await this.#fill(name);
    if (random.below(6) === 0) return this.#deployFailing();
    if (!running.hasNotes && random.below(12) === 0) return this.#addService();
    const wanted = { ...running };
    for (const name of oneOf(random, [names, names, ['desk'], ['shop']] as const)) {
      const service = services[name];
      wanted[name] = service.buildOf(service.project.next(running[name].files));
      if (random.below(3) === 0) await this.#migrateFirst(name, wanted[name]);
    }
    await this.#deploy(wanted);
    for (const name of names) await this.#compare(name);
  }

  async #deploy(wanted: Image, unused = ''): Promise<void> {
    const platform = this.#platform;
    const { run, services, running } = platform;
    const verdicts = names.map((name) => verdictOf(services[name].ran, wanted[name].files));
    Object.assign(platform, { wanted, unused, refusal: undefined });
    await this.#until(async (at) => platform.refusal !== undefined || this.#runs(at, wanted));
    if (platform.refusal !== undefined) {
      const offer = this.#offerIn(platform.refusal, unused);
      if (offer !== undefined) return this.#goBack().then(() => this.#deploy(wanted, offer));
      const isHarmless = verdicts.every((each) => each.isHarmless);
      run.check(!isHarmless, 'A harmless release takes over', () => `${platform.refusal}`);
      run.count('refused');
      return this.#goBack();
    }
    for (const [at, name] of names.entries()) {
      if (wanted[name] === running[name]) continue;
      const { ran } = services[name];
      const { files } = wanted[name];
      this.#noteSwitch(name, verdicts[at] as Verdict);
      run.count('switched');
      if (files.some((file) => !ran.some((each) => each.name === file.name)))
        run.count('backported');
      if (ran.length > files.length) run.count('rolledBack');
    }
    platform.running = wanted;
  }

  /** What a refusal tells the operator to declare, if that is true. */
  #offerIn(refusal: string, declared: string): string | undefined {
    const { run, services } = this.#platform;
    const offer = trueOfferIn(refusal, (id) => names.flatMap((name) => services[name].filesOf(id)));
    run.check(offer !== declared, 'The advice of a refusal helps', () => refusal);
    if (offer !== undefined) run.count('declared');
    return offer;
  }

  #noteSwitch(name: Name, { harm, due }: Verdict): void {
    const { run, services } = this.#platform;
    run.check(harm === undefined, 'A switch loses nothing', () => `${name}: ${harm}`);
    if (harm !== undefined) throw new Over();
    services[name].noteRun(due);
  }

  /** One service gets a file that fails on its rows, and the other one that cannot be undone. */
  async #deployFailing(): Promise<void> {
    const platform = this.#platform;
    const { run, services, running } = platform;
    const failing = oneOf(this.#client.random, names);
    const wanted = { ...running };
    for (const name of names) {
      const sql = name === failing ? 'UPDATE calls SET id = NULL' : `${irreversible}SELECT 1`;
      const file = { name: 'last.sql', sql, removes: [] };
      wanted[name] = services[name].buildOf([...running[name].files, file]);
    }
    Object.assign(platform, { wanted, refusal: undefined });
    await this.#until(async ({ node }) => {
      const { machines = [] } = await node.upgradeStatus();
      const reasons = machines.flatMap(({ heldBackBy }) => heldBackBy.map(({ reason }) => reason));
      return reasons.includes('migration');
    });
    await run.sleep(this.#client.random.below(3_000));
    run.count('blocked');
    await this.#goBack();
  }

  async #addService(): Promise<void> {
    const platform = this.#platform;
    const { run, started, running: without } = platform;
    const added: Image = { ...without, hasNotes: true };
    const roll = (image: Image): Promise<void> => {
      Object.assign(platform, { running: image, wanted: image, hadNotes: true });
      return this.#until(async () => [...started.values()].every((it) => it.image === image));
    };
    await roll(added);
    await this.#until(({ node }) => node.service(notes).write('kept'));
    await roll(without);
    // A node with an emptied disk knows the earlier image only once it has reached a peer.
    const halted = new Set<string>();
    const isHalted = (): boolean => halted.size === started.size;
    await this.#until(({ node }) =>
      node.waitForReady({ timeoutMs: 1_000 }).then(
        () => true,
        (error: unknown) =>
          isKommanderError(error, 'APPLY_FAILED') && halted.add(node.nodeId) && isHalted(),
      ),
    );
    run.check(!isHalted(), 'An image that the cluster has run becomes ready', () => 'no node is');
    run.replaceDisk();
    await run.sleep(this.#client.random.below(4_000));
    await roll({ ...without });
    await this.#awaitBackup();
    await roll(added);
    await this.#until(async ({ node }) => {
      const text = await node.service(notes).text();
      run.check(text === 'kept', 'A service that returns has its data', () => `it has "${text}"`);
      return true;
    });
    run.count('serviceReturned');
  }

  /** Faults may delay the backup, but not while all members answer, and have been readmitted. */
  async #awaitBackup(): Promise<void> {
    const { run } = this.#platform;
    const startMs = run.nowMs();
    let troubledMs = startMs;
    await this.#until(async ({ node }) => {
      const { findings, backup } = await node.overview();
      if (findings.some(({ cause }) => cause !== 'service-absent' && cause !== 'backup-behind'))
        troubledMs = run.nowMs();
      const isStuck = run.nowMs() - troubledMs > 15_000;
      run.check(!isStuck, 'An absent service does not stop the backup', () => `${backup?.failure}`);
      return backup?.newestCutMs !== undefined && backup.ageMs + 500 < run.nowMs() - startMs;
    });
    run.count('backedUp');
  }

  async #goBack(): Promise<void> {
    const platform = this.#platform;
    platform.wanted = platform.running;
    await this.#until((at) => this.#runs(at, platform.running));
  }

  /** Asks as `kommander migrate` does, with pauses in which the request expires. */
  async #migrateFirst(name: Name, build: Build, unused = ''): Promise<void> {
    const { id, files } = build;
    const { run, services, running } = this.#platform;
    const service = services[name];
    const verdict = earlyVerdictOf(service.ran, { own: files, running: running[name].files });
    const request = { migrations: migrationsOf(files), keys: [], build: id, unused };
    const order = { machine: name, request };
    let refusal: string | undefined;
    await this.#until(async (process) => {
      const { node, random } = process;
      if (random.below(20) === 0) await process.sleep(random.below(15) * run.settings.electionMs);
      try {
        return (await (node as OwnNode)._migrateFirst?.(order))?.isDone === true;
      } catch (error) {
        if (!isKommanderError(error, 'REQUEST_REFUSED')) throw error;
        refusal = error.message;
        return true;
      }
    });
    if (refusal !== undefined) {
      const offer = this.#offerIn(refusal, unused);
      if (offer !== undefined) return this.#migrateFirst(name, build, offer);
      run.check(
        !verdict.isHarmless,
        'Harmless files run before their deployment',
        () => `${refusal}`,
      );
      return run.count('migrationRefused');
    }
    if (verdict.due.length === 0) return;
    this.#noteSwitch(name, verdict);
    run.count('migratedFirst');
    await this.#compare(name);
  }

  /** Gives every column a value, and `calls` a row. */
  async #fill(name: Name): Promise<void> {
    const { statements } = this.#platform.services[name];
    const fillings = fillingsOf(withDatabase(statements, columnsOf)).map((sql) => ({ sql }));
    const all = [...fillings, { sql: "INSERT INTO calls VALUES ('operator')" }];
    await this.#until((at) => driverAt(this.#platform, at, name).batch(all));
    statements.push(...fillings);
  }

  async #compare(name: Name): Promise<void> {
    const { run, services } = this.#platform;
    const dumpOf = (columns: readonly Column[]): string[] => [
      columnsSql,
      attachedSql,
      ...new Set(['runs', ...columns.map(({ table }) => table)].map((it) => `SELECT * FROM ${it}`)),
    ];
    const [queries, expected] = withDatabase(services[name].statements, (database) => {
      const all = dumpOf(columnsOf(database));
      return [all, all.map((sql) => JSON.stringify(database.prepare(sql).all()))];
    });
    let found: string[] = [];
    await this.#until(async (at) => {
      const results = await driverAt(this.#platform, at, name).batch(
        queries.map((sql) => ({ sql })),
      );
      found = results.map(({ rows }) => JSON.stringify(rows));
      return true;
    });
    const what = (): string => `${name} has\n${found.join('\n')}\nand not\n${expected.join('\n')}`;
    run.check(isDeepStrictEqual(found, expected), 'The tables are those of plain SQLite', what);
  }

  /** Whether all nodes have the image, and all services have switched to it. */
  async #runs({ node }: ModelProcess, image: Image): Promise<boolean> {
    const { machines = [] } = await node.upgradeStatus();
    return names.every((name) => {
      const {
        nodes = [],
        versions = [],
        heldBackBy,
      } = machines.find((it) => it.machine === name) ?? {};
      return (
        heldBackBy?.length === 0 &&
        nodes.length === this.#platform.run.settings.nodeIds.length &&
        nodes.every(
          ({ build, newestVersion }) =>
            build === image[name].id && versions.every(({ version }) => version === newestVersion),
        )
      );
    });
  }

  /** Repeats a call on any node until its result is truthy. */
  async #until(work: (process: ModelProcess) => Promise<unknown>): Promise<void> {
    const { run } = this.#platform;
    for (; !run.isOver; await run.sleep(100)) {
      const answer = await this.#client.call(work);
      if (answer.kind === 'done' && answer.value) return;
    }
    throw new Over();
  }
}

function driverAt({ started }: Platform, { node }: ModelProcess, name: Name): SqlDriver {
  const service = started.get(node.nodeId)?.machines[name] as AnyService;
  return sqlDriver(node.service(service) as never);
}

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['calm', 'swarm', 'pauses', 'snapshots', 'disk'],
  counters,
  // A switch needs all replicas at once, so the faults are further apart than usual.
  cluster: (random, profile) => ({
    faults: { ...profiles[profile], gapMs: [1_500, 3_000, 6_000] },
    machines: 'inMemory',
    nodes: 3,
    partitions: 1,
    clients: oneOf(random, [1, 2]),
    durationMs: 40_000,
  }),
  begin(run) {
    const services = {
      desk: new Service('desk', new Project(run.random)),
      shop: new Service('shop', new Project(run.random)),
    };
    const first = {
      desk: services.desk.buildOf(firstRelease),
      shop: services.shop.buildOf(firstRelease),
    };
    const platform: Platform = {
      run,
      services,
      started: new Map(),
      running: first,
      wanted: first,
      refusal: undefined,
      unused: '',
      hadNotes: false,
    };
    const backup = { to: memoryStore() };
    const disks = new Map<object | undefined, Map<string, string>>();
    return {
      stateMachine: () => ({ apply() {}, snapshot: () => new Uint8Array(0), restore() {} }),
      dropsMachines: true,
      nodeOptions(nodeId) {
        const { wanted: image, hadNotes } = platform;
        const kept = disks.get(run.diskOf(nodeId)) ?? new Map<string, string>();
        disks.set(run.diskOf(nodeId), kept);
        const machines = {
          desk: services.desk.imageOf(image.desk),
          shop: services.shop.imageOf(image.shop),
          ...((image.hasNotes || (run.isOver && hadNotes)) && { notes }),
        };
        process.env.KOMMANDER_UNUSED = platform.unused;
        platform.started.set(nodeId, { image, machines });
        return { machines, backup, [keptBuildsKey]: kept };
      },
      expectsRefusal(nodeId, error) {
        const { image } = platform.started.get(nodeId) ?? {};
        if (!isKommanderError(error, 'INVALID_OPTION') || image === platform.running) return false;
        if (image === platform.wanted)
          Object.assign(platform, { wanted: platform.running, refusal: error.message });
        return true;
      },
      async actor(process) {
        const { image, machines = {} } = platform.started.get(process.node.nodeId) ?? {};
        while (!run.isOver) {
          await Promise.race([process.over, process.sleep(50 + process.random.below(500))]);
          if (image !== platform.wanted && !run.isOver)
            return process.restart(process.random.below(100));
        }
        if (platform.hadNotes && !('notes' in machines)) process.restart(0);
      },
      async client(client) {
        if (client.id === 0)
          return new Operator(platform, client).step().catch((error: unknown) => {
            if (!(error instanceof Over)) throw error;
          });
        const name = oneOf(client.random, names);
        await client.call((at) =>
          driverAt(platform, at, name).execute('INSERT INTO calls VALUES (1)'),
        );
      },
    };
  },
};

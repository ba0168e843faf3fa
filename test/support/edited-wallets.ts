// A wallet whose command is edited without a new version, and a cluster that runs it.

import { defineMachine, type NodeOptions } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

interface Account {
  cents: number;
}

export function walletWith(deposit: (state: Account, cents: number) => number) {
  return defineMachine({
    initial: () => ({ cents: 0 }),
    commands: { deposit },
    queries: { balance: (state) => state.cents },
  });
}
export type Wallet = ReturnType<typeof walletWith>;

export const former = walletWith((state, cents) => (state.cents += cents));
export const edited = walletWith((state, cents) => (state.cents += cents - 50));

/** No fingerprint shows an edit of the fee. */
export function withFee(fee: number): Wallet {
  return walletWith((state, cents) => (state.cents += cents - fee));
}

const add = (db: Database, cents: number) =>
  db.get<Account>('UPDATE account SET cents = cents + ? RETURNING cents', cents)?.cents;

function inSqlite(deposit: typeof add): Wallet {
  return defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE account (cents INT); INSERT INTO account VALUES (0)' }),
    commands: { deposit },
    queries: { balance: (db: Database) => db.get('SELECT * FROM account')?.cents },
  }) as unknown as Wallet;
}

export const sqliteWallets = {
  former: inSqlite((db, cents) => add(db, cents)),
  edited: inSqlite((db, cents) => add(db, cents - 50)),
};

export function inSqliteWithFee(fee: number): Wallet {
  return inSqlite((db, cents) => add(db, cents - fee));
}

/** The partition of a wallet that is the option `stateMachine`. */
export const walletId = 1;

export interface Wallets extends NodeCluster {
  start(nodeId: string, wallet: Wallet, more?: Partial<NodeOptions>): Promise<unknown>;
  startAll(nodeIds: Iterable<string>, wallet: Wallet): Promise<unknown>;
  closeAll(nodeIds: Iterable<string>): Promise<void>;
  deposit(nodeId: string, cents?: number): Promise<number>;
  /** What the node's own replica has, once it has applied all that the leader has. */
  balance(nodeId: string): Promise<number>;
  /** The names of the events that the node has logged. */
  logged(nodeId: string): string[];
}

export function wallets(
  options: NodeClusterOptions = {},
  optionsOf: (nodeId: string) => Partial<NodeOptions> = () => ({}),
): Wallets {
  const cluster = nodeCluster(options);
  const codes = new Map<string, Wallet>();
  const serviceAt = (nodeId: string) => cluster.node(nodeId).service(codes.get(nodeId) ?? former);
  const begin: Wallets['start'] = (nodeId, stateMachine, more) => {
    codes.set(nodeId, stateMachine);
    return cluster.begin(nodeId, { stateMachine, ...optionsOf(nodeId), ...more });
  };
  const parts: Omit<Wallets, keyof NodeCluster> = {
    start: (...given) =>
      cluster.drive(begin(...given)).catch(async (error: unknown) => {
        await cluster.crash(given[0]);
        throw error;
      }),
    startAll: (nodeIds, wallet) =>
      cluster.drive(Promise.all(Array.from(nodeIds, (nodeId) => begin(nodeId, wallet)))),
    async closeAll(nodeIds) {
      for (const nodeId of nodeIds) await cluster.close(nodeId);
    },
    deposit: (nodeId, cents = 1_000) => cluster.drive(serviceAt(nodeId).deposit(cents)),
    async balance(nodeId) {
      await cluster.run(1_000);
      return await cluster.drive(serviceAt(nodeId).balance(undefined, { consistency: 'local' }));
    },
    logged: (nodeId) => cluster.seat(nodeId).observed.map(({ name }) => name),
  };
  return Object.assign(cluster, parts);
}

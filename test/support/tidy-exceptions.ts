// The exceptions to two rules of `test/repository/tidy.test.ts`, each with its reason.

const ofReplicatedState =
  'keeps what one replica knows of a replicated state, where a field would be replicated too';

/** Files that may keep a WeakMap or WeakSet for the whole module. */
export const weakTableExceptions: Readonly<Record<string, string>> = {
  'src/base/on-abort.ts': "shares one listener among all waits on a user's signal",
  'src/recipes/jobs/ages.ts': ofReplicatedState,
  'src/recipes/maps/history.ts': ofReplicatedState,
  'src/recipes/node/health.ts': ofReplicatedState,
  'src/sqlite/operators/needed-rows.ts': 'is a cache by a table of a schema, which never changes',
  'src/sqlite/blank-database.ts': 'is a cache by the versions of a service, which never change',
  'src/services/data/rows.ts': "remembers a count for a user's objects, which must get no field",
  'src/services/state/heap-needs.ts': "remembers an estimate for a user's state, likewise",
  'src/services/views/views.ts': "keeps the view of a user's frozen object, which can get no field",
  'src/services/views/kinds.ts': 'remembers that such an object is wide, which never changes',
};

/** Files that may look into the text of a message, mostly because others have written it. */
export const messageTextExceptions: Readonly<Record<string, string>> = {
  'src/cli/terminal/failure.ts': 'rewords messages of Commander, and shows a cause only once',
  'src/base/shown-json.ts': 'shortens a message of the JSON parser',
  'src/dashboard/words.ts': 'shortens a summary for a heading, and decides nothing',
  'src/discovery/etcd.ts': 'reads messages of etcd',
  'src/discovery/redis/connection.ts': 'reads messages of Redis and of the system',
  'src/node/peers/refusals.ts':
    'reads codes, messages of the system and of OpenSSL, and two phrases of releases up to 0.4.0',
  'src/node/api/diagnosis/replica-report.ts': 'shows a cause only once',
  'src/node/peers/contact.ts': "looks for the system's code in what any transport says",
  'src/server/input/written-object.ts': 'shortens a message of the JSON parser',
  'src/sqlite/operators/select.ts': 'reads a message of SQLite',
  'src/sqlite/store.ts': 'reads a message of SQLite',
  'src/services/commands/thrown.ts': 'reads messages of V8',
  'src/wal/rocksdb/': 'reads messages of RocksDB',
};

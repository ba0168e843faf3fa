// The variables of the commands and nodes that tests start.

import process from 'node:process';

/**
 * Without the developer's own variables and profiles, which may name a real cluster, and without
 * those that say how tests run, which a server would refuse.
 */
export function environmentWith(env: NodeJS.ProcessEnv = {}): NodeJS.ProcessEnv {
  const others = Object.entries(process.env).filter(
    ([name]) => !/^(?:KOMMANDER|NODE_TEST)_/.test(name),
  );
  return { ...Object.fromEntries(others), XDG_CONFIG_HOME: import.meta.dirname, ...env };
}

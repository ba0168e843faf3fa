// Better Auth keeps its users and sessions in the tables of the service, which all processes have.

import { betterAuth } from 'better-auth';
import { sqlDriver } from 'kommander/sqlite';
import * as kysely from 'kysely';
import { lists } from './lists.ts';
import { node } from './node.ts';

const newAuth = () =>
  betterAuth({
    database: { dialect: sqlDriver(node.service(lists)).kysely(kysely), type: 'sqlite' },
    emailAndPassword: { enabled: true },
  });

let auth: ReturnType<typeof newAuth> | undefined;

/** It is made at the first request, so that a build needs no secret. */
export function getAuth() {
  auth ??= newAuth();
  return auth;
}

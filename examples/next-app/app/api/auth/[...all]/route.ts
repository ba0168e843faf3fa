// The routes of Better Auth.

import { getAuth } from '../../../../lib/auth.ts';

const handle = (request: Request) => getAuth().handler(request);

export { handle as GET, handle as POST };

import { z } from 'zod';
import type { ResultOf } from '../../api/calls.js';
import { type AdminPort, call, callPages, streamAdmin } from '../../api/io/client.js';
import { parseScram } from '../../auth/credentials.js';
import { isUserHash } from '../../auth/foreign-hashes.js';
import { secretOf } from '../../auth/io/password-edit.js';
import { isPasswordOf } from '../../auth/io/password-hash.js';
import { ShoalError } from '../../base/errors.js';
import { NO_VERSION } from '../../base/no-version.js';
import { quote } from '../../clients/words.js';
import { text } from '../../config/values.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { newUserError } from '../../records/access.js';
import { type Kind, ofTenant, tenantKeys } from './setup.js';
import { tenantName } from './tenants.js';

const user = z
  .strictObject({
    tenant: tenantName.default(DEFAULT_TENANT),
    name: z.string().min(1),
    password: text.optional(),
    hash: z.string().refine(isUserHash, 'has no known form').optional(),
    scram: z
      .string()
      .refine(keys => parseScram(keys) !== undefined, 'must be the SCRAM keys of an export')
      .optional(),
  })
  .refine(
    ({ password, hash }) => (password === undefined) !== (hash === undefined),
    'needs either a password or a hash',
  )
  .refine(({ hash, scram }) => hash !== undefined || scram === undefined, 'takes scram only with a hash')
  .superRefine((one, context) => {
    const error = newUserError(one);
    if (error !== undefined) context.addIssue({ code: 'custom', message: `is refused: ${error}` });
  });

export const userSections = { users: z.array(user).optional() };

type User = z.output<typeof user>;

const entryOf = (value: User) => ({
  title: `user ${quote(value.name)}${ofTenant(value.tenant)}`,
  tenant: value.tenant,
  value,
});

/** A user that may log in by SCRAM keeps that right with a new password. */
async function store(
  port: AdminPort,
  { password, ...one }: User,
  version: string,
  hasScram: boolean,
): Promise<unknown> {
  const secrets = password !== undefined && {
    hash: await secretOf(password, 'argon2'),
    scram: hasScram ? await secretOf(password, 'scram') : undefined,
  };
  const users = [{ ...one, ...secrets, version }];
  type Outcome = ResultOf<'POST /api/v1/users/import'>;
  let failure: string | undefined = 'the node has ended its response early';
  for await (const outcome of streamAdmin<Outcome>(port, 'POST', '/api/v1/users/import', { users }))
    ({ failure } = outcome);
  if (failure !== undefined) throw new ShoalError('SHOAL_ADMIN_REFUSED', failure);
  return undefined;
}

export const USERS: Kind<User, z.output<z.ZodObject<typeof userSections>>> = {
  async read({ port, tenant }) {
    const { items } = await callPages(port, 'GET /api/v1/users/export', { tenant });
    return {
      entries: items.map(({ version, ...value }) => ({ ...entryOf(value), version })),
      async compare({ value }, stored) {
        const { hash, scram } = stored?.value ?? {};
        const isSame =
          value.password === undefined
            ? value.hash === hash && value.scram === scram
            : hash !== undefined && (await isPasswordOf(hash, value.password));
        if (isSame) return undefined;
        return {
          details: stored === undefined ? [] : ['another password, which disconnects its clients'],
          make: () => store(port, value, stored?.version ?? NO_VERSION, scram !== undefined),
        };
      },
      prune: ({ value: { tenant, name }, version }) => ({
        make: () => call(port, 'DELETE /api/v1/users/:name', { tenant, name, ifMatch: version }),
      }),
    };
  },
  write: entries => ({
    users: entries.map(({ value: { tenant, name, hash, scram } }) => ({
      ...tenantKeys(tenant),
      name,
      hash,
      ...(scram && { scram }),
    })),
  }),
  wanted: ({ users = [] }) => users.map((one, at) => ({ ...entryOf(one), path: ['users', at] })),
};

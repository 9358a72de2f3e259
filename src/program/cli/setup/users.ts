import { z } from 'zod';
import { ofTenant } from '../../../admin/control/setting.js';
import { parseScram } from '../../../broker/auth/credentials.js';
import { isUserHash } from '../../../broker/auth/foreign-hashes.js';
import { secretOf } from '../../../broker/auth/io/password-edit.js';
import { isPasswordOf } from '../../../broker/auth/io/password-hash.js';
import { text } from '../../../broker/config/values.js';
import { newUserError } from '../../../broker/records/access.js';
import { quote } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { type Kind, tenantKeys } from './setup.js';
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

export const USERS: Kind<z.output<z.ZodObject<typeof userSections>>> = {
  name: 'user',
  section: 'users',
  isInterdependent: true,
  titleOfNew: ({ tenant, name }) => `user ${quote(name)}${ofTenant(tenant)}`,
  async valueFor({ value }, stored) {
    const { password, hash, scram } = value as z.output<typeof user>;
    const present = (stored?.value ?? {}) as { readonly hash?: string; readonly scram?: string };
    if (password === undefined)
      return hash === present.hash && scram === present.scram ? undefined : { hash, scram, isApplied: true };
    if (present.hash !== undefined && (await isPasswordOf(present.hash, password))) return undefined;
    // A user that may log in by SCRAM keeps that right with a new password.
    return {
      hash: await secretOf(password, 'argon2'),
      scram: present.scram && (await secretOf(password, 'scram')),
      isApplied: true,
    };
  },
  adopted: ({ value }) => (value!.isApplied ? undefined : { ...value, isApplied: true }),
  pruning: ({ value }) => (value!.isApplied ? 'delete' : 'foreign'),
  details: (before, after) => (before && after ? ['another password'] : []),
  write: entries => ({
    users: entries.map(({ tenant, name, value: { hash, scram } }) => ({
      ...tenantKeys(tenant),
      name,
      hash,
      ...(scram !== undefined && { scram }),
    })),
  }),
  wanted: ({ users = [] }) =>
    users.map((value, at) => ({ tenant: value.tenant, name: value.name, value, path: ['users', at] })),
};

import { z } from 'zod';
import { model } from '../../../common/base/data.js';
import type { Env } from '../../../common/base/env.js';
import { tenantId } from '../../control/invoke.js';
import { ok, refusal } from '../../control/response.js';
import { NO_CONTENT, ROLES, route } from '../../control/route.js';
import type { ApiKey, ApiKeys } from './keys.js';

const name = z
  .string()
  .regex(/^\w[\w.@-]{0,63}$/, 'a name has 1 to 64 letters, digits and characters of "_.@-"');

const newKey = z.strictObject({
  name: name.refine(text => text !== 'admin.token', 'the audit log uses this name for the token'),
  role: z.enum(ROLES),
  tenant: tenantId.optional().describe('The only tenant that the key may see.'),
});

const keyRow = model('ApiKey', {
  name: z.string(),
  role: z.enum(ROLES),
  tenant: z.string().optional(),
  source: z.enum(['stored', 'file']).describe('"file" means admin.keysFile of the asked node.'),
  createdAtMs: z.number().optional(),
  createdBy: z.string().optional(),
});

export type KeyRow = z.infer<typeof keyRow>;

/** Returns the routes that manage API keys. Names are cluster-wide, so a key that is bound to a tenant may not call them. */
export function keyRoutes(keys: ApiKeys, env: Pick<Env, 'clock'>) {
  const access = { role: 'administrator', scope: 'cluster' } as const;
  return [
    route({
      ...access,
      method: 'GET',
      path: '/api/v1/keys',
      summary: 'List the API keys',
      response: z.object({ items: z.array(keyRow) }),
      handle: () => {
        const ofFile = [...keys.ofFile.values()].map(key => rowOf(key, 'file'));
        return ok({ items: [...keys.stored().map(key => rowOf(key, 'stored')), ...ofFile] });
      },
    }),
    route({
      ...access,
      method: 'POST',
      path: '/api/v1/keys',
      summary: 'Create an API key',
      body: newKey,
      response: keyRow.extend({ secret: z.string().describe('The secret cannot be shown again.') }),
      handle: async ({ body, caller }) => {
        const key = { ...body, createdAtMs: Math.round(env.clock.wallMs()), createdBy: caller!.name };
        const secret = await keys.create(key);
        if (secret === undefined) return refusal(409, `there is a key called ${body.name} already`);
        return ok({ ...key, source: 'stored', secret });
      },
    }),
    route({
      ...access,
      method: 'DELETE',
      path: '/api/v1/keys/:name',
      summary: 'Delete an API key, and end its sessions',
      params: z.object({ name }),
      handle: async ({ params }) => {
        if (await keys.delete(params.name)) return NO_CONTENT;
        return keys.ofFile.has(params.name)
          ? refusal(409, `${params.name} comes from admin.keysFile: delete its line there`)
          : refusal(404, `no key is called ${params.name}`);
      },
    }),
  ];
}

function rowOf({ secretHash: _, ...key }: ApiKey, source: KeyRow['source']): KeyRow {
  return { ...key, source };
}

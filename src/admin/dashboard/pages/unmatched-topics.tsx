import type { VNode } from 'preact';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { ResultOf } from '../../api/calls.js';
import type { Loaded } from '../loading.js';
import { call } from '../requests.js';
import { useSession } from '../session.js';
import { visible } from '../values/format.js';
import { Dialog, Select, type Values } from '../widgets/forms.js';

const NAMED_MAX = 3;

const nameOf = (scope: string) => (scope === ALL_TENANTS ? 'All tenants' : visible(scope));

function placeOf(scopes: readonly string[]): string {
  if (scopes.includes(ALL_TENANTS)) return 'for all tenants';
  const more = scopes.length > NAMED_MAX ? ` and ${scopes.length - NAMED_MAX} more` : '';
  return `in the ${scopes.length === 1 ? 'tenant' : 'tenants'} ${scopes.slice(0, NAMED_MAX).map(nameOf).join(', ')}${more}`;
}

function ScopeSelect({ scopes }: ChangeProps): VNode {
  return (
    <Select label="Tenant" name="scope" options={scopes.map(scope => [scope, nameOf(scope)] as const)} />
  );
}

/** Says which tenants deny the topics that no rule allows and which do not, and lets an administrator change that. */
export function UnmatchedTopics({
  loaded,
}: {
  readonly loaded: Loaded<ResultOf<'GET /api/v1/access-rules/unmatched'>>;
}): VNode | null {
  const { mayChange, caller, tenant } = useSession();
  if (!loaded.data?.isInEffect) return null;
  const { tenants } = loaded.data;
  // No tenant is an exception while all of them deny.
  const denying = tenants.includes(ALL_TENANTS) ? [ALL_TENANTS] : tenants;
  // A tenant that has never had a rule is on neither list, and allows these topics too.
  const allowing = tenant === undefined ? [...new Set([...loaded.data.allowing, ALL_TENANTS])] : [tenant];
  const allows = tenant === undefined ? !tenants.includes(ALL_TENANTS) : denying.length === 0;
  const others = denying.length === 0 ? 'for all tenants' : 'in all other tenants';
  const changeable = (scopes: readonly string[]) =>
    scopes.filter(scope => mayChange && scope === (caller.tenant ?? scope));
  return (
    <>
      {denying.length > 0 && (
        <div class="unmatched">
          <span>Topics that no rule allows are denied {placeOf(denying)}.</span>
          <Allowing scopes={changeable(denying)} />
        </div>
      )}
      {allows && (
        <div class="unmatched">
          <span>
            Topics that no rule matches are allowed {tenant === undefined ? others : placeOf(allowing)}.
          </span>
          <Denying scopes={changeable(allowing)} />
        </div>
      )}
    </>
  );
}

interface ChangeProps {
  readonly scopes: readonly string[];
}

function Allowing({ scopes }: ChangeProps): VNode | null {
  const allow = async ({ scope = '' }: Values) => {
    const { warnings = [] } = await call('DELETE /api/v1/access-rules/unmatched', { scope });
    return [`Unmatched topics are now allowed ${placeOf([scope])}.`, ...warnings].join(' ');
  };
  if (scopes.length === 0) return null;
  return (
    <Dialog
      action="Allow unmatched topics"
      title="Allow the topics that no rule matches?"
      onSubmit={allow}
      isDangerous
    >
      <ScopeSelect scopes={scopes} />
      <p>Every client can then use each topic that no rule denies, until you deny unmatched topics again.</p>
      {scopes.includes(ALL_TENANTS) && (
        <p>
          This opens every tenant that has no allow rule of its own. To open only one, give all its clients
          the rule <code>allow all #</code> instead.
        </p>
      )}
    </Dialog>
  );
}

function Denying({ scopes }: ChangeProps): VNode | null {
  const deny = async ({ scope = '' }: Values, _: unknown, accept: string) => {
    await call('PUT /api/v1/access-rules/unmatched', { body: { scope }, accept });
    return `Unmatched topics are now denied ${placeOf([scope])}.`;
  };
  if (scopes.length === 0) return null;
  return (
    <Dialog action="Deny unmatched topics" title="Deny the topics that no rule allows?" onSubmit={deny}>
      <ScopeSelect scopes={scopes} />
    </Dialog>
  );
}

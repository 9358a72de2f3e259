import type { VNode } from 'preact';
import { useLoad } from '../loading.js';
import { refine } from '../location.js';
import { DEFAULT_TENANT, useSession } from '../session.js';
import { count, visible } from '../values/format.js';
import { Select } from './forms.js';
import { Name, Notice } from './layout.js';

const TENANTS_MAX = 10_000;
const REFRESH_MS = 60_000;

interface TenantSelectProps {
  /** The chosen tenant, or an empty text for all. */
  readonly value: string;
  readonly allowsAll?: boolean;
  readonly onChange?: (tenant: string) => void;
}

/** Renders the form field `tenant`, a list of the tenants. A key that is bound to a tenant has no choice. */
export function TenantSelect({ value, allowsAll, onChange }: TenantSelectProps): VNode {
  const { caller } = useSession();
  const isBound = caller.tenant !== undefined;
  const { data, reload } = useLoad(
    'GET /api/v1/tenants',
    isBound ? undefined : { limit: TENANTS_MAX },
    REFRESH_MS,
  );
  const known = isBound ? [caller.tenant] : [DEFAULT_TENANT, ...(data?.items ?? []).map(({ name }) => name)];
  const isUnknown = value !== '' && !known.includes(value);
  const options = [...new Set(isUnknown ? [value, ...known] : known)].map(
    name => [name, visible(name)] as const,
  );
  return (
    <>
      <Select
        label="Tenant"
        name="tenant"
        value={value}
        options={allowsAll && !isBound ? [['', 'All tenants'], ...options] : options}
        onChange={tenant => onChange?.(tenant)}
        onFocus={reload}
      />
      {data?.cursor !== undefined && <span class="muted">The list has the first {count(TENANTS_MAX)}.</span>}
      {isUnknown && data !== undefined && data.cursor === undefined && (
        <Notice tone="warn">
          There is no tenant <Name text={value} /> with settings, users, clients or stored data. Choose one
          from the list.
        </Notice>
      )}
    </>
  );
}

/** Lets the operator choose the tenant that the pages show. */
export function TenantChoice({ allowsAll }: { readonly allowsAll: boolean }): VNode {
  const { tenant = allowsAll ? '' : DEFAULT_TENANT } = useSession();
  return (
    <TenantSelect value={tenant} allowsAll={allowsAll} onChange={chosen => refine({ tenant: chosen })} />
  );
}

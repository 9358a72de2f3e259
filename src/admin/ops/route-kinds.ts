/** The methods, roles and scopes that most routes have. A change names its method if that is not POST. */

export const VIEWING = { method: 'GET', role: 'viewer', scope: 'tenant' } as const;
export const CHANGING = { method: 'POST', role: 'administrator', scope: 'tenant' } as const;
export const VIEWING_CLUSTER = { ...VIEWING, scope: 'cluster' } as const;
export const CHANGING_CLUSTER = { ...CHANGING, scope: 'cluster' } as const;

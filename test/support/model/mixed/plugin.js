/** The clients of a mixed load name their tenant as their user. */
export const hooks = {
  authenticator: {
    authenticate: ({ userName = '' }) => ({ kind: 'accept', tenant: userName || 'default', user: userName }),
    continue: () => ({ kind: 'refuse', reasonCode: 0x87, reason: 'no exchange is in progress' }),
  },
};

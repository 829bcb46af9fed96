import { execute } from './database.mjs';

export default {
  /** A real shop would send a mail here. */
  sendReceipt: ({ id }) => execute("update orders set receipt_sent_at = now() where id = :'id'", id),
};

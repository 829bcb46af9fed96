export { respond as GET } from '../../agent.js';

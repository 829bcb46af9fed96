export { requireRule } from '../../shared/rules.js';

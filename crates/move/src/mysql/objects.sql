-- The objects of a server, for catalog.rs. USERS(column) stands for the condition for the users' databases,
-- ACCOUNT for an account's name, and COMPARED for the accounts that move. REST(table: exceptions) stands for
-- all other columns, so a later version's are compared too. The exceptions are names, statistics, times,
-- places in the storage, and what the query has in another form.
--- database
select schema_name, REST(information_schema.schemata: schema_name)
from information_schema.schemata where USERS(schema_name)
--- read-only database
/*!80022 select schema_name from information_schema.schemata_extensions
    where USERS(schema_name) and options <> '' union */ select '' from dual where false
--- table
select concat(table_schema, '.', table_name), create_options definition,
    REST(information_schema.tables: table_catalog table_schema table_name create_options version row_format
    table_rows *_length data_free auto_increment *_time checksum)
from information_schema.tables where USERS(table_schema) and table_type <> 'VIEW'
--- column
select concat(table_schema, '.', table_name, '.', column_name), concat(table_schema, '.', table_name) parent,
    trim(replace(extra, 'DEFAULT_GENERATED', '')) extra,
    if(data_type rlike '^((tiny|small|medium|big)?int|year)$',
        concat(data_type, if(column_type like '%unsigned%', ' unsigned', ''),
        if(column_type like '%zerofill%', ' zerofill', '')), column_type) type,
    if(extra like 'DEFAULT_GENERATED%' and column_default not like 'CURRENT_TIMESTAMP%',
        '', column_default) `default`,
    if(extra like 'DEFAULT_GENERATED%' and column_default not like 'CURRENT_TIMESTAMP%',
        column_default, generation_expression) definition,
    REST(information_schema.columns: table_* column_name extra *_type *_length *_precision numeric_scale
    character_set_name column_default generation_expression column_key privileges)
from information_schema.columns where USERS(table_schema)
--- index
select concat(table_schema, '.', table_name, '.', index_name, ', column ', seq_in_index),
    concat(table_schema, '.', table_name) parent /*!80013 , expression definition */,
    REST(information_schema.statistics: table_* index_schema index_name seq_in_index expression cardinality)
from information_schema.statistics where USERS(table_schema)
--- foreign key
select concat(constraint_schema, '.', table_name, '.', constraint_name),
    replace(update_rule, 'NO ACTION', 'RESTRICT') on_update,
    replace(delete_rule, 'NO ACTION', 'RESTRICT') on_delete,
    REST(information_schema.referential_constraints: constraint_* table_name *_rule unique_constraint_name)
from information_schema.referential_constraints where USERS(constraint_schema)
--- reference of
select concat(table_schema, '.', table_name, '.', column_name, ' in ', constraint_name),
    REST(information_schema.key_column_usage: constraint_* table_* column_name)
from information_schema.key_column_usage where USERS(table_schema) and referenced_table_name is not null
--- check
select concat(constraint_schema, '.', /*M! table_name, '.', */ constraint_name), check_clause definition
    /*!80016 , enforced */
from information_schema.check_constraints
    /*!80016 join information_schema.table_constraints using (constraint_schema, constraint_name) */
where USERS(constraint_schema)
--- partition
select concat_ws('.', table_schema, table_name, partition_name, subpartition_name),
    concat(table_schema, '.', table_name) parent,
    concat_ws(', ', partition_expression, subpartition_expression) definition,
    REST(information_schema.partitions: table_* *_name *_expression *_length data_free *_time checksum
    nodegroup)
from information_schema.partitions where USERS(table_schema) and partition_name is not null
--- view
select concat(table_schema, '.', table_name), view_definition definition,
    REST(information_schema.views: table_* view_definition is_updatable)
from information_schema.views where USERS(table_schema)
--- routine
select concat(routine_schema, '.', routine_name, ' (', lower(routine_type), ')'), routine_definition body,
    dtd_identifier definition,
    REST(information_schema.routines: specific_name routine_schema routine_name routine_definition
    dtd_identifier *_length *_precision external_language created last_altered)
from information_schema.routines where USERS(routine_schema)
--- parameter
select concat(specific_schema, '.', specific_name, '.', parameter_name, ' (', lower(routine_type), ')'),
    dtd_identifier definition,
    REST(information_schema.parameters: specific_* parameter_name dtd_identifier *_length *_precision)
from information_schema.parameters where USERS(specific_schema) and ordinal_position > 0
--- trigger
select concat(trigger_schema, '.', trigger_name), trim(trailing ';' from action_statement) body,
    REST(information_schema.triggers: trigger_* action_statement created)
from information_schema.triggers where USERS(trigger_schema)
--- event
select concat(event_schema, '.', event_name), event_definition body,
    REST(information_schema.events: event_schema event_name event_definition time_zone status originator
    created last_*)
from information_schema.events where USERS(event_schema)
--- account
select ACCOUNT, u.* /*!80014 , user_attributes secret_attributes */
from mysql.user u where COMPARED and user not in ('app', 'PUBLIC')
--- login of
select ACCOUNT, authentication_string password, REST(mysql.user: user host *_priv default_role user_attributes
    authentication_string password password_last_changed account_locked),
    false /*!50706 or account_locked = 'Y' */ /*M!100402 or (select
    coalesce(json_value(priv, '$.account_locked'), 0) in ('1', 'true') from mysql.global_priv g
    where (g.user, g.host) = (u.user, u.host)) */ `lock`
from mysql.user u where COMPARED and user <> 'app' and authentication_string not in ('', 'invalid')
--- global right
select concat(privilege_type, ' of ', grantee), is_grantable from information_schema.user_privileges
where cast(grantee as binary) in (select cast(concat('''', user, '''@''', host, '''') as binary)
    from mysql.user where COMPARED) and privilege_type <> 'USAGE'
--- rights of
select concat(ACCOUNT, ' on ', db, '.*'), d.* from mysql.db d
where COMPARED and (user, db) not in (('app', 'app'), ('app', 'app\\_%'));
select concat(ACCOUNT, ' on ', db, '.', table_name), table_priv
from mysql.tables_priv where COMPARED and (user <> 'app' or USERS(db));
select concat(ACCOUNT, ' on ', db, '.', table_name, '.', column_name), column_priv
from mysql.columns_priv where COMPARED;
select concat(ACCOUNT, ' on the ', lower(routine_type), ' ', db, '.', lower(routine_name)), proc_priv
from mysql.procs_priv where COMPARED and db <> 'trine';
select concat(ACCOUNT, ' as ', proxied_user) from mysql.proxies_priv where COMPARED and proxied_user <> ''
--- role
/*M! select concat(quote(role), ' of ', ACCOUNT), admin_option from mysql.roles_mapping where COMPARED */
/*!80000 select concat(role, ' of ', ACCOUNT), admin_option from (select concat(quote(from_user), '@',
    quote(from_host)) role, to_user user, to_host host, with_admin_option admin_option from mysql.role_edges
    union all select concat(quote(default_role_user), ' as a default'), user, host, ''
    from mysql.default_roles) r where COMPARED */
--- loadable function
select name, dl from mysql.func
--- foreign server
select server_name from mysql.servers

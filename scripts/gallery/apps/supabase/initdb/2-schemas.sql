CREATE SCHEMA extensions;
CREATE EXTENSION pgcrypto SCHEMA extensions;
CREATE EXTENSION pg_stat_statements SCHEMA extensions;
CREATE PUBLICATION supabase_realtime;

CREATE SCHEMA auth AUTHORIZATION supabase_admin_of_logins;
CREATE FUNCTION auth.uid() RETURNS text STABLE RETURN current_setting('request.jwt.claim.sub', true);
GRANT USAGE ON SCHEMA auth, extensions TO postgres, anon, authenticated, service_role;
ALTER DEFAULT PRIVILEGES FOR ROLE postgres IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated, service_role;

-- PostgREST reads the schema again after each change.
CREATE FUNCTION extensions.tell_api() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN NOTIFY pgrst; END $$;
CREATE EVENT TRIGGER tell_api ON ddl_command_end EXECUTE FUNCTION extensions.tell_api();

SET ROLE postgres;
CREATE TABLE public.notes (id bytea PRIMARY KEY DEFAULT extensions.gen_random_bytes(8), author text DEFAULT auth.uid());
INSERT INTO public.notes (author) VALUES ('wasp');
ALTER TABLE public.notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON public.notes TO authenticated USING (author = auth.uid());
RESET ROLE;
ALTER PUBLICATION supabase_realtime ADD TABLE public.notes;
